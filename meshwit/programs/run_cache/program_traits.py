"""What a program does with the things that it learns. Core.

No system call shows whether a program uses the times of a file that it examines, or which variables it reads. So they
count unless the program cannot have used them: it is a known tool, or an interpreter whose code neither names them nor
computes names or further code. A mistake in the other direction costs only a miss.
"""

from __future__ import annotations

import enum
import posixpath
import re
from collections.abc import Mapping
from typing import Final

from meshwit.workspace.input_trace import TracedProgram


class CodeHint(enum.Enum):
    """Something that source code or a binary may name. The values are patterns."""

    SHELL_TIMES = rb"-(?<![\w-]-)(nt|ot|ef)\b|-N\b(?<=[\[t!&|(ao]\s-N)|GLOBSORT"
    PYTHON_TIMES = (
        rb"(st_|get)[mca]time|copystat|\b[lf]?stat\b(?!\([^()]*\)\.st_size)|same(open)?file|tarfile|zip(file|app)|copy(2|tree)|"
        rb"make_archive|filecmp|py_compile|compileall|mailbox|pstats|(Rotating|Watched)FileHandler|"
        rb"file:/|distutils|http\.server"
    )
    PYTHON_LISTING = (
        rb"(list|scan|iter)dir|\b[ir]?glob\b|[.f]walk\b|walk\(|walk as|(copy|rm)tree|rmdir|make_archive|tarfile|"
        rb"zip(file|app)|filecmp|compileall|unittest|pkgutil|mailbox|ctypes|cffi|distutils|http\.server"
    )
    SHELL_DYNAMIC = (
        rb"e(?<![\w.-]e)val\s[^\n]{0,200}[$`]|\b(trap|alias)\s+(\w+=)?\"?[$`]|@P\}|(declare|typeset|local)\s+-\w*n|"
        rb"(\[(?<![^\s;&|(]\[)|test(?<![^\s;&|(]test))[ \t](?=[^\n;&|$`]{0,200}+[$`])"
        rb"([^\n;&|]{0,200}\s-[ao]\s|(?!(! )?\"\$\{?\w+\}?\" [\]&|]|[^\n;&|]{0,200}?(?<!\S)(-[a-zA-Z]{1,2}|[!=]?=)\s))"
    )
    """It computes code, the name of a variable, or the operator of a test."""
    SHELL_SOURCING = rb"\bsource\s|(^|[\s;&|('\"`])\.[ \t]|BASH_ENV"
    PYTHON_DYNAMIC = (
        rb"e(?<![\w.-]e)(val|xec)\b(?![ \t]+[^\s(])|getattr|attrgetter|methodcaller|__(dict|import|builtins|globals)__|"
        rb"\b(vars|globals|locals|FunctionType)\(|\b(runpy|importlib|inspect|pickle|marshal|shelve|pkgutil|pydoc|"
        rb"doctest|timeit|ctypes|cffi|tkinter|webbrowser|expandvars|logging\.config)\b"
    )
    PERL_DYNAMIC = (
        rb"\beval(bytes)?\b(?!\s*\{)|[/}|!#][a-z]{0,9}ee[a-z]{0,9}\s*(;|\Z)|\b(do|require)\s*[$(\"']|"
        rb"CORE::|Loader|[$%&*]\{\s*[\"']"
    )
    PYTHON_BYTECODE = rb"py_compile|compileall|__pycache__|\.pyc\b|cache_from_source"
    ANY_VARIABLE = (
        rb"(^|[\n;&|({`]|-c)[ \t]*(set|(export|declare|typeset)( -[px]+)*)[ \t]*([\n;&|)>`]|\Z)|compgen|"
        rb"\$\{!(?!\w+\[[*@]\])|[%$*]ENV\b(?!\{[\"']?\w+[\"']?\}|\.\w)|Sys\.getenv\(\)|process\.env(?!\.)|"
        rb"\b(environb?|getenvb?|ENVIRON|SYMTAB)\b(?!(\[|(\.get|\.setdefault)?\()\s*[\"']\w+[\"']\s*[\]),])"
    )
    """It lists variables, or computes their names."""
    UMASK = rb"umask"
    PERL_TIMES = rb"\bl?stat\b|-[MAC]\b|XSLoader|DynaLoader|syscall"
    COMPILER_TIMES = rb"__TIMESTAMP__|GCC\s+dependency"
    NATIVE_STATUS = (
        rb"stat(x|at)?(64)?(_time64)?\0|last_write_time|fts(64)?_|ftw(64)?\0|syscall\0|dlsym\0|stat_i|Go build"
    )


class TimeUse(enum.IntEnum):
    """Whether a program uses the times of the paths that it examines."""

    NONE = 0
    POSSIBLE = 1
    """Its code cannot be searched completely."""
    EVIDENT = 2


_SHELL: Final = re.compile(rb"(ba|da|a)?sh")
_PERL: Final = re.compile(rb"perl[\d.]*")
_TOOLCHAIN: Final = re.compile(
    rb"([\w-]+-)?(gcc|g\+\+|cc|c\+\+|cpp|cc1|cc1plus|gfortran|f951|collect2|lto1|as|ld(\.bfd|\.gold)?)(-[\d.]+)?"
)
_MEDIA: Final = re.compile(rb"ffmpeg|ffprobe")
_TEXT_TOOL: Final = re.compile(
    rb"[gm]?awk|b2sum|base(32|64|name)|bc|cat|chmod|cksum|cmp|comm|csplit|cut|dd|dirname|echo|env|(un)?expand|expr|"
    rb"factor|false|fmt|fold|[ef]?grep|head|hexdump|iconv|id|join|jq|ln|md5sum|mkdir|mktemp|nice|nl|nproc|numfmt|od|"
    rb"paste|printenv|printf|pwd|readlink|realpath|rev|rm|rmdir|sed|seq|sha\d+sum|shuf|sleep|sort|split|tac|tail|tee|"
    rb"timeout|tr|true|truncate|uname|uniq|wc|xargs|xxd|yes"
)
_TIMELESS_OPTIONS: Final[Mapping[bytes, bytes]] = {
    b"cp": rb"-[fnrRLPTtv]+",
    b"mv": rb"-[fnTtv]+",
    b"ls": rb"-[1aAdFprR]+",
    b"diff": rb"-[qrswbi]+",
    b"date": rb"-u",
    b"touch": rb"-c",
    b"find": rb"-(i?name|i?path|i?regex|type|m(ax|in)depth|print0?|prune|not|[oaL]|size|empty|exec)",
    **dict.fromkeys((b"test", b"["), rb"-[defhLnrswxz]"),
}
"""These tools ignore times if all their options match."""
_TIMELESS_WITH: Final[Mapping[bytes, bytes]] = {
    b"gzip": rb"-\d?(cd|dc|cn|nc)\w*|-c -[dn]|-[dn] -c",
    **dict.fromkeys((b"bzip2", b"xz", b"zstd"), rb"(-\w+ )*-[\dd]?c"),
}
"""These do if their options begin like this."""
_OF_METADATA: Final = re.compile(
    rb"ls|v?dir|stat|find|date|touch|test|\[|cp|mv|du|tree|(bsd)?tar|cpio|zip|7z.?|rsync|g?make|ninja|zsh|m?ksh"
)
_OF_DEVICE: Final = re.compile(rb"df|free|hostname|lscpu|nvidia-smi|ps|uptime")
_STREAMS: Final = re.compile(
    rb"/dev/(null|zero|full|u?random|tty|std(in|out|err)|fd(/\d+)?)|/sys/fs/selinux(/.*)?|/run/(nscd|systemd)|/var/lib/sss|"
    rb"/proc/(filesystems|mounts|self/(exe|maps|mountinfo|mounts|cgroup|fd(/\d+)?)|"
    rb"sys/(kernel/ngroups_max|vm/overcommit_memory|crypto/fips_enabled))|"
    rb"/sys/(devices/system/cpu(/online|/possible)?|kernel/mm/transparent_hugepage/\w+)"
)
"""Any program may use these."""
_PLATFORM: Final = re.compile(
    rb"/(dev|proc|sys)|/dev/(ptmx|pts/.*|nvidia.*|dri(/.*)?|char/.*|kfd|dxg)|"
    rb"/dev/shm/(sem\.|__KMP_|pymp?-|torch_|joblib_memmapping_|nccl-|cuda).*|"
    rb"/proc/((thread-)?self(/(?!root|cwd).*)?|cpuinfo|meminfo|stat|cgroups|devices|modules|version\w*|driver/.*|sys/.*)|"
    rb"/sys/(devices/system|fs/cgroup|kernel/mm|bus/pci|module)(/.*)?|/(etc|run|tmp|usr|var)/.*"
)
"""Libraries use these to adapt to the hardware and to find the network. A shell or a text tool reads them as data."""


class ProgramTraits:
    """One program of a run in a `folder`. A binary in there is never taken for a known tool."""

    def __init__(self, program: TracedProgram, folder: bytes) -> None:
        self.executable, self.arguments = program.executable, program.arguments.split(b"\0")[1:-1]
        above, name = posixpath.split(program.executable)
        if name in (b"busybox", b"coreutils"):
            name = posixpath.basename(program.arguments.partition(b"\0")[0])
        self.is_python, self.is_perl = program.is_python, bool(_PERL.fullmatch(name))
        is_installed = above.startswith((b"/usr/", b"/bin", b"/nix/store/")) or b"conda" in above or b"/envs/" in above
        self.name = name if is_installed and above != folder else b""
        self.is_shell, self.is_compiler = bool(_SHELL.fullmatch(self.name)), bool(_TOOLCHAIN.fullmatch(self.name))
        self.is_text_tool = bool(_TEXT_TOOL.fullmatch(self.name))
        self.reports_device = bool(_OF_DEVICE.fullmatch(self.name))
        self.skips_requests = self.name == b"stat" and any(word.startswith(b"--c") for word in self.arguments)
        self._options = [word for word in self.arguments if word.startswith(b"-") and word not in (b"-", b"--")]

    def _has_only(self, options: bytes) -> bool:
        return all(re.fullmatch(options, option) for option in self._options)

    @property
    def known_time_use(self) -> TimeUse | None:
        """None if its code decides."""
        allowed, needed = _TIMELESS_OPTIONS.get(self.name), _TIMELESS_WITH.get(self.name)
        if any(b"filefuncs" in word or b"ts_from_file" in word for word in self.arguments):  # of gawk and ffmpeg
            return TimeUse.EVIDENT
        if self.is_text_tool or _MEDIA.fullmatch(self.name) or (allowed and self._has_only(allowed)):
            return TimeUse.NONE
        if needed and re.match(needed, b" ".join(self._options)):
            return TimeUse.NONE
        return TimeUse.EVIDENT if _OF_METADATA.fullmatch(self.name) else None

    @property
    def time_hint(self) -> CodeHint | None:
        """For an interpreter or a compiler, how its code asks for times."""
        if self.is_shell or self.is_python:
            return CodeHint.SHELL_TIMES if self.is_shell else CodeHint.PYTHON_TIMES
        return CodeHint.PERL_TIMES if self.is_perl else CodeHint.COMPILER_TIMES if self.is_compiler else None

    @property
    def dynamic_hint(self) -> CodeHint | None:
        """For an interpreter, how its code hides what it does from a search."""
        if self.is_shell or self.is_python:
            return CodeHint.SHELL_DYNAMIC if self.is_shell else CodeHint.PYTHON_DYNAMIC
        return CodeHint.PERL_DYNAMIC if self.is_perl else None

    def is_relevant(self, hint: CodeHint) -> bool:
        """Whether a hint counts in a text that it has read. Most programs may pass the text on as a command."""
        if hint in (CodeHint.SHELL_DYNAMIC, CodeHint.PYTHON_DYNAMIC, CodeHint.PERL_DYNAMIC):
            return hint is self.dynamic_hint
        if hint is CodeHint.SHELL_SOURCING:
            return self.is_shell
        return hint is CodeHint.COMPILER_TIMES or not self.is_compiler

    @property
    def is_known_tool(self) -> bool:
        """Whether it reads no variable of a session that its arguments or scripts do not name."""
        if self.name == b"jq":  # `env` is a function, which a file or a module may call
            return not any(re.search(rb"\b(env|import|include)\b|^-\w*f|^--from", word) for word in self.arguments)
        return self.is_compiler or self.name in _TIMELESS_OPTIONS or self.known_time_use is TimeUse.NONE

    @property
    def script(self) -> bytes | None:
        """The path from which an interpreter reads its code; `-` for stdin. None if an option supplies the code."""
        if not (self.is_shell or self.is_python or self.is_perl):
            return None
        inline = rb"-\w*c\w*" if self.is_shell else rb"-[a-zA-V]*[cm].*" if self.is_python else rb"-(?![IMm])\w*[eE].*"
        words = iter(self.arguments)
        for word in words:
            if re.fullmatch(inline, word, re.S):
                return None
            if word in (b"-", b"-s") and (self.is_shell or word == b"-"):
                break
            if not word.startswith(b"-"):
                return word
            if re.fullmatch(rb"-[a-z]*o|-[WX]", word):  # it has a value
                next(words, None)
        return b"-"

    @property
    def prints_variables(self) -> bool:
        """Whether it is `env` without a command, or `printenv` without a name."""
        pairs = zip([b"", *self.arguments], self.arguments, strict=False)
        return self.name in (b"env", b"printenv") and all(
            word.startswith(b"-") or b"=" in word or before in (b"-u", b"--unset") for before, word in pairs
        )

    @property
    def overwrites_anyway(self) -> bool:
        """Whether it tests for its output, but replaces a file that it finds there."""
        return self.is_compiler or self.name == b"sort" or (self.name in (b"cp", b"mv") and self._has_only(rb"-[fT]+"))

    def compiles_to(self, path: bytes) -> bool:
        """Whether it is part of a compiler that has a file of this name as its output."""
        outputs = (word for option, word in zip(self.arguments, self.arguments[1:], strict=False) if option == b"-o")
        return self.is_compiler and posixpath.basename(path) in map(posixpath.basename, outputs)

    def clears(self, path: bytes) -> bool:
        """Whether it is `rm -f` for a file of this name."""
        is_named = posixpath.basename(path) in map(posixpath.basename, self.arguments)
        return self.name == b"rm" and is_named and self._has_only(rb"-[rf]+") and b"f" in b"".join(self._options)

    def ensures_folder(self, path: bytes) -> bool:
        """Whether it is `mkdir -p` for a folder of this name."""
        is_named = any(posixpath.basename(path) in word.split(b"/") for word in self.arguments)
        return self.name == b"mkdir" and self._options in ([b"-p"], [b"--parents"]) and is_named

    def may_use(self, device_path: bytes) -> bool:
        """Whether a path outside the view is no input to it."""
        is_tool = self.is_shell or self.is_text_tool or self.name in _TIMELESS_OPTIONS
        path = posixpath.normpath(device_path)
        is_sizing = self.name in (b"sort", b"nproc") and device_path not in self.arguments
        return bool(_STREAMS.fullmatch(path) or ((is_sizing or not is_tool) and _PLATFORM.fullmatch(path)))

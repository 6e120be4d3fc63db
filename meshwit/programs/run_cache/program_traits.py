"""What standard tools, known by their names and options, do with the things that they learn. Core."""

from __future__ import annotations

import enum
import posixpath
import re
from collections.abc import Mapping
from typing import Final

from meshwit.workspace.input_trace import TracedProgram


class TimeUse(enum.IntEnum):
    """Whether a program uses the times of the paths that it examines."""

    NONE = 0
    POSSIBLE = 1
    EVIDENT = 2


_TOOLCHAIN: Final = re.compile(
    rb"([\w-]+-)?"
    rb"(gcc|g\+\+|cc|c\+\+|cpp|cc1|cc1plus|gfortran|f951|collect2|lto1|lto-wrapper|as|ld(\.bfd|\.gold)?)(-[\d.]+)?"
)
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
    b"gzip": rb"(?=.*c)(?=.*[dn])(-[\dcdfnq]+ ?)+",
    **dict.fromkeys((b"bzip2", b"xz", b"zstd"), rb"(?=.*c)(-[\dcdefkqTz]+ ?)+"),
}
"""These do if their options together match."""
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
        self._is_login = program.arguments.startswith(b"-")
        is_installed = above.startswith((b"/usr/", b"/bin", b"/nix/store/")) or b"conda" in above or b"/envs/" in above
        self.name = name if is_installed and above != folder else b""
        self.is_shell = bool(self.name) and program.has_shell_name
        self.is_compiler = bool(_TOOLCHAIN.fullmatch(self.name))
        self.is_preprocessor = self.name in (b"cc1", b"cc1plus", b"f951")
        self.is_awk, self.is_media_tool = self.name in (b"awk", b"gawk", b"mawk"), self.name in (b"ffmpeg", b"ffprobe")
        self.is_text_tool = bool(_TEXT_TOOL.fullmatch(self.name))
        self.reports_device = bool(_OF_DEVICE.fullmatch(self.name))
        self.skips_requests = self.name == b"stat" and any(word.startswith(b"--c") for word in self.arguments)
        self._options = [word for word in self.arguments if word.startswith(b"-") and word not in (b"-", b"--")]

    def _has_only(self, options: bytes) -> bool:
        return all(re.fullmatch(options, option) for option in self._options)

    @property
    def time_use(self) -> TimeUse:
        """`RunPrograms` adds the exceptions for shells, compilers and ffmpeg."""
        allowed, needed = _TIMELESS_OPTIONS.get(self.name), _TIMELESS_WITH.get(self.name)
        if self.is_text_tool or self.is_media_tool or self.is_shell or (self.is_compiler and not self._has_plugin):
            return TimeUse.NONE
        if (allowed and self._has_only(allowed)) or (needed and re.fullmatch(needed, b" ".join(self._options))):
            return TimeUse.NONE
        return TimeUse.EVIDENT if _OF_METADATA.fullmatch(self.name) else TimeUse.POSSIBLE

    @property
    def _has_plugin(self) -> bool:
        return any(option.startswith(b"-fplugin") for option in self._options)

    @property
    def names_its_variables(self) -> bool:
        """Whether it reads no variable of a session that its arguments do not name. awk has no `eval`."""
        text = b" ".join(self.arguments)
        if self.is_awk:
            return self._has_only(rb"-[Fv].*") and not re.search(rb"ENVIRON|SYMTAB|@", text)
        if self.name == b"jq" or (self.is_compiler and b"-specs" in text):  # their files can read variables
            return False
        if self.name in (b"env", b"printenv"):  # without a command or a name, they print all
            pairs = zip([b"", *self.arguments], self.arguments, strict=False)
            has_operand = any(word[:1] != b"-" and b"=" not in word and before != b"-u" for before, word in pairs)
            return has_operand and self._has_only(rb"-i|-u\w*")
        return self.name in _TIMELESS_OPTIONS or (self.time_use is TimeUse.NONE and not self.is_shell)

    @property
    def shell_command(self) -> bytes | None:
        """For a shell that was started as `sh -c COMMAND`, and not as a login shell."""
        is_inline = len(self.arguments) == 2 and re.fullmatch(rb"-[eu]*c[eu]*", self.arguments[0])
        return self.arguments[1] if self.is_shell and is_inline and not self._is_login else None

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
        is_tool = self.is_shell or self.name in (b"sh", b"ash") or self.is_text_tool or self.name in _TIMELESS_OPTIONS
        path = posixpath.normpath(device_path)
        is_sizing = self.name in (b"sort", b"nproc") and device_path not in self.arguments
        return bool(_STREAMS.fullmatch(path) or ((is_sizing or not is_tool) and _PLATFORM.fullmatch(path)))

"""The table of what meshwit knows about particular tools, paths and variables. It is only data.

Code decides by where a file is and by what was done to it, and asks this table for everything else. To support another
tool, add an entry here and run `python docs/generate_known_tools.py`, which prints the table in the manual.
`known_entries` explains the notation.
"""

from typing import Final

from meshwit.system.known_entries import KnownNames, KnownPaths, KnownTools

# --- paths -----------------------------------------------------------------------------------------------------------

SYSTEM_SOFTWARE: Final = KnownPaths(
    "Software: the system's folders.",
    "/usr, /etc, /bin, /sbin, /lib, /lib32, /lib64, /libx32, /nix/store",
)
ACTIVE_ENVIRONMENTS: Final = KnownPaths(
    "Software: the active environments, besides that of the `python` on your `PATH`.",
    "$VIRTUAL_ENV, $CONDA_PREFIX",
)
TOOL_STATE: Final = KnownPaths(
    "Tool state at fixed places.",
    """~/.cache, $XDG_CACHE_HOME, ~/Library/Caches, ~/.ccache, $CCACHE_DIR, ~/.cargo/.global-cache,
    ~/.cargo/.package-cache, ~/.cargo/.package-cache-mutate, ~/.config/go/telemetry, ~/.config/matplotlib,
    ~/.matplotlib, ~/.cupy/kernel_cache, ~/.fontconfig, ~/.java/fonts, ~/.npm, $NUMBA_CACHE_DIR, ~/.nv,
    $PYTHONPYCACHEPREFIX, $TORCH_HOME/hub, ~/.triton, $UV_CACHE_DIR, ~/.wget-hsts, /tmp/.ses, $TMPDIR/.ses,
    $HF_HOME/hub, $HF_HOME/datasets, $HF_HOME/modules, $HF_HOME/xet""",
)
TOOL_STATE_NAMES: Final = KnownPaths(
    "Tool state in any folder.",
    """__pycache__, .hypothesis, .mypy_cache, .pytest_cache, .ruff_cache, .eslintcache, node_modules/.cache,
    node-compile-cache, v8-compile-cache-*, pytest-of-*, torchinductor_*""",
)
SHARED_DATA: Final = KnownPaths(
    "Fonts and settings that libraries read unasked. A detached job takes them along with its packages.",
    """/usr/share/fonts, /usr/local/share/fonts, /usr/share/fontconfig, /var/cache/fontconfig, ~/.fonts,
    ~/.local/share/fonts, ~/.cache/fontconfig, ~/.config/fontconfig, ~/.cache/matplotlib, $XDG_CACHE_HOME/matplotlib,
    ~/.config/matplotlib, $XDG_CONFIG_HOME/matplotlib, $MPLCONFIGDIR""",
)
DATABASE_JOURNALS: Final = KnownNames(
    "In tool state, a file with one of these endings counts as one with its database.",
    "-journal, -wal, -shm, .wal",
)
KERNEL_INTERFACES: Final = KnownPaths("The device's own: the kernel.", "/proc, /sys, /dev")
PROCESS_RECORDS: Final = KnownPaths(
    "The device's own: records of running processes. A task starts without them, and its own are not sent.",
    "/tmp/hsperfdata_*",
)
LOCAL_SERVICES: Final = KnownPaths(
    "The device's own: services that libraries try unasked, and do without. They are absent on other devices.",
    """/run/avahi-daemon, /run/dbus, /run/nscd, /run/nslcd, /run/systemd, /run/samba, /var/lib/sss, /tmp/.ICE-unix,
    /tmp/.X11-unix, /run/user/$UID/at-spi, /run/user/$UID/bus, /run/user/$UID/dconf, /run/user/$UID/doc,
    /run/user/$UID/gvfsd, /run/user/$UID/pipewire-0, /run/user/$UID/pulse, /run/user/$UID/systemd,
    /run/user/$UID/wayland-0""",
)
SERVICE_SOCKETS: Final = KnownNames(
    "Further sockets of the system and the session. As with the services above, using one is no connection.",
    """/dev/log, /run/uuidd/*, /run/cups/*, /run/user/*/gnupg/*, /run/user/*/keyring/*, /run/user/*/openssh_agent,
    */.gnupg/S.*, */ssh-*/agent.*, */com.apple.launchd.*, /var/run/mDNSResponder, /var/run/syslog, /dev/socket/*,
    @/tmp/.X11-unix/*, @/tmp/.ICE-unix/*, @/tmp/dbus-*, @cuda-uvmfd-*, @nvidia*""",
)
NETWORK_SETTINGS: Final = KnownPaths(
    "The device's own: its name and network.",
    "/etc/resolv.conf, /etc/hosts, /etc/hostname, /etc/machine-id",
)
HARDWARE_SERVICES: Final = KnownPaths(
    "The device's own: the sockets and pipes of drivers.",
    "/run/udev, /run/nvidia-fabricmanager, /run/nvidia-persistenced, /tmp/nvidia-mps",
)
SERVICE_MOUNTS: Final = KnownPaths(
    "Mounts of the system's services. A command and its peer need not see the same there.",
    "/run/netns, /run/snapd, /run/credentials, /run/docker",
)
DRIVER_FILES: Final = KnownPaths(
    "The device's own: the files of drivers.",
    """/usr/lib/wsl, /run/nvidia*, /etc/OpenCL/vendors, /etc/vulkan/icd.d/nvidia*, /usr/share/vulkan/icd.d/nvidia*,
    /usr/share/glvnd/egl_vendor.d/*nvidia*, /usr/share/nvidia""",
)
DRIVER_LIBRARIES: Final = KnownPaths(
    "The device's own: libraries that must have the version of the kernel's driver, unlike the CUDA toolkit.",
    """libcuda.so*, libcudadebugger.so*, libnvcuvid.so*, libnvoptix.so*, libnvidia-*.so*, lib*_nvidia.so*,
    libdxcore.so*""",
)

# --- variables -------------------------------------------------------------------------------------------------------

DEVICE_VARIABLES: Final = KnownNames(
    "Variables that describe a device, or name something that runs there. Other devices keep their own.",
    """DISPLAY, WAYLAND_DISPLAY, WINDOWID, XAUTHORITY, HOSTNAME, INVOCATION_ID, JOURNAL_STREAM, NOTIFY_SOCKET, TMUX*,
    STY, SESSION_MANAGER, XDG_SESSION*, DBUS_*, SSH_*, GPG_*, MESHWIT_*, SLURM_*, PBS_*, CUDA_VISIBLE_DEVICES,
    HIP_VISIBLE_DEVICES, ROCR_VISIBLE_DEVICES""",
)
SESSION_VARIABLES: Final = KnownNames(
    "Session variables, which differ between two terminals. The cache compares them only if they are named.",
    """OLDPWD, HOSTNAME, DISPLAY, WAYLAND_DISPLAY, WINDOW, WINDOWID, XAUTHORITY, INVOCATION_ID, JOURNAL_STREAM,
    SYSTEMD_EXEC_PID, MANAGERPID, MEMORY_PRESSURE_*, SESSION_MANAGER, DESKTOP_STARTUP_ID, GIO_LAUNCHED_*, MOTD_SHOWN,
    TERM, TERMCAP, TERM_PROGRAM*, TERM_SESSION_ID, COLORTERM, COLORFGBG, VTE_VERSION, TMUX, TMUX_PANE, STY, GPG_TTY,
    GPG_AGENT_INFO, SSH_AGENT_PID, SSH_AUTH_SOCK, SSH_CLIENT, SSH_CONNECTION, SSH_TTY, GIT_ASKPASS, SHELL_SESSION_ID,
    WSL_INTEROP, WT_SESSION, XDG_VTNR, XDG_SEAT, XDG_ACTIVATION_TOKEN, XDG_SESSION_*, DBUS_*, DIRENV_*, ALACRITTY_*,
    ATUIN_*, GHOSTTY_*, GNOME_TERMINAL_*, KITTY_*, KONSOLE_*, *P9K_*, STARSHIP_*, TERMINATOR_*, TILIX_ID, VSCODE_*,
    WEZTERM_*, ZELLIJ*, JPY_*, MESHWIT_*""",
)
SHELL_SETTINGS: Final = KnownNames(
    "Variables with which a shell does more than its command shows.",
    "BASH_ENV, BASHOPTS, SHELLOPTS, GLOBSORT, BASH_FUNC_command_not_found_handle%%",
)
SHELL_BOOKKEEPING: Final = KnownNames(
    "Variables that a shell changes by itself, besides `PWD`. They do not distinguish two commands.",
    "OLDPWD, SHLVL, _",
)
THREAD_LIMITS: Final = KnownNames(
    "Variables with which a worker limits the threads of numerical libraries.",
    """OMP_NUM_THREADS, OPENBLAS_NUM_THREADS, MKL_NUM_THREADS, BLIS_NUM_THREADS, VECLIB_MAXIMUM_THREADS,
    NUMEXPR_NUM_THREADS""",
)
LOGIN_PATHS: Final = KnownNames(
    "Paths of your login. A device without a view drops them if they do not exist there.",
    """PATH, HOME, PWD, OLDPWD, SHELL, TMPDIR, TEMP, TMP, _, VIRTUAL_ENV*, CONDA*, _CONDA*, MESHWIT_*, XDG_*, SSH_*,
    XAUTHORITY""",
)
TOOL_PATHS: Final = KnownNames(
    "Paths of programs, libraries and caches. They are dropped likewise, since tools have defaults for them.",
    """HF_*, HUGGINGFACE_*, TRANSFORMERS_*, SENTENCE_TRANSFORMERS_*, TORCH*_*, TRITON_*, KERAS_*, NUMBA_*, NLTK_*,
    JOBLIB_*, JUPYTER_*, IPYTHON_*, UV_*, PIP_*, PIPX_*, POETRY_*, PYENV_*, PIXI_*, MAMBA_*, CUDA_*, CUDNN_*, ROCM_*,
    HIP_*, VULKAN_*, VK_*, JAVA_*, JDK_*, JRE_*, MAVEN_*, M2_*, GRADLE_*, ANDROID_*, SPARK_*, HADOOP_*, SDKMAN_*,
    DOTNET_*, CARGO_*, RUSTUP_*, NVM_*, NODE_*, NPM_*, npm_*, PNPM_*, BUN_*, VOLTA_*, GEM_*, RBENV_*, ASDF_*, MISE_*,
    HOMEBREW_*, NIX_*, SNAP_*, CMAKE_*, PKG_CONFIG_*, VCPKG_*, CCACHE_*, SSL_*, OPENSSL_*, GDAL_*, PROJ_*, TESSDATA_*,
    MAGICK_*, FONTCONFIG_*, PLAYWRIGHT_*, QT_*, GTK_*, GDK_*, GIO_*, DBUS_*, VSCODE_*, LMOD_*, LD_*, DYLD_*, PYTHONPATH,
    PYTHONHOME, PYTHONSTARTUP, PYTHONUSERBASE, PYTHONPYCACHEPREFIX, R_HOME, R_LIBS*, JULIA_DEPOT_PATH, PERL5LIB, GOROOT,
    GOPATH, GOBIN, GOCACHE, GOMODCACHE, CLASSPATH, MANPATH, INFOPATH, MODULEPATH, LOCPATH, CPATH, FPATH, LIBRARY_PATH,
    *_INCLUDE_PATH, MPLCONFIGDIR, IPYTHONDIR, ZDOTDIR, MKLROOT, SDKROOT, DEVELOPER_DIR, MPI_HOME, *_CA_BUNDLE,
    *_ASKPASS, GIT_EXEC_PATH, GIT_SSL_*, GIT_EDITOR, CC, CXX, FC, BASH_ENV, ENV, EDITOR, VISUAL, PAGER, BROWSER, MAIL,
    DISPLAY, TERMINFO*, TZDIR, TMUX, ZSH, HISTFILE, PREFIX""",
)
WINDOWS_VARIABLES: Final = KnownNames(
    "Variables with which Windows describes a device, in any letter case. Other devices do not get them.",
    """OS, COMSPEC, PATHEXT, PROMPT, WINDIR, SYSTEMROOT, SYSTEMDRIVE, DRIVERDATA, NUMBER_OF_PROCESSORS, PROCESSOR_*,
    COMPUTERNAME, SESSIONNAME, LOGONSERVER, USERNAME, USERPROFILE, USERDOMAIN*, USERDNSDOMAIN, HOMEDRIVE, HOMEPATH,
    HOMESHARE, PUBLIC, ALLUSERSPROFILE, APPDATA, LOCALAPPDATA, PROGRAMDATA, PROGRAMFILES*, PROGRAMW6432,
    COMMONPROGRAMFILES*, COMMONPROGRAMW6432, PSMODULEPATH, ONEDRIVE*, WT_*, MSYSTEM*, MINGW_*, EXEPATH, ORIGINAL_PATH,
    ORIGINAL_TEMP, ORIGINAL_TMP""",
)

# --- tools -----------------------------------------------------------------------------------------------------------

INSTALLED_TOOLS: Final = KnownNames(
    "The cache takes a program for one of the tools below only if its path matches one of these.",
    "/usr/*, /bin/*, /nix/store/*, *conda*/*, */envs/*",
)
MULTI_CALL_BINARIES: Final = KnownNames(
    "Binaries that act as the tool by whose name they were started.",
    "busybox, coreutils, toybox",
)
SHELLS: Final = KnownTools(
    "Shells. They list folders to expand patterns.",
    "sh, ash, bash, dash, ksh, ksh93, mksh, zsh",
)
PLAIN_SHELLS: Final = KnownTools(
    "Shells that are standard tools while their command has only literal words, operators and `*`.",
    "bash, dash",
)
TIME_COMPARISONS: Final = KnownNames(
    "Words with which a command or a shell script compares the times or the identity of files.",
    "-nt, -ot, -ef, -N",
)
PYTHONS: Final = KnownTools(
    "Python lists the folder of its script to find modules. Only the modules in that listing count.",
    "python, python[23]*, pypy, pypy3*",
)
PYTHON_HELPERS: Final = KnownTools(
    "Programs with which Python's packages examine the device. A detached job takes them along with those packages.",
    "ldconfig, lscpu, uname",
)
STANDARD_TOOLS: Final = KnownTools(
    "Standard tools, which ignore the times of files.",
    """awk, gawk, mawk, b2sum, base32, base64, basename, bc, cat, chmod, cksum, cmp, comm, csplit, cut, dd, dirname,
    echo, env, expand, expr, factor, false, fmt, fold, grep, egrep, fgrep, head, hexdump, iconv, id, join, jq, ln,
    md5sum, mkdir, mktemp, nice, nl, nproc, numfmt, od, paste, printenv, printf, pwd, readlink, realpath, rev, rm,
    rmdir, sed, seq, sha[1-5]*sum, shuf, sleep, sort, split, tac, tail, tee, timeout, tr, true, truncate, uname,
    unexpand, uniq, wc, xargs, xxd, yes, cp (-f -n -r -R -L -P -T -t -v), mv (-f -n -T -t -v),
    ls (-1 -a -A -d -F -p -r -R), diff (-q -r -s -w -b -i), date (-u), touch (-c),
    find (-name -iname -path -ipath -regex -iregex -type -maxdepth -mindepth -print -print0 -prune -not -o -a -L -size
    -empty -exec), test (-d -e -f -h -L -n -r -s -w -x -z), gzip -c -n (-[1-9] -f -q), gzip -c -d (-f -n -q),
    bzip2 -c (-[1-9] -d -f -k -q -z), xz -c (-[0-9] -d -e -f -k -q -T -z), zstd -c (-[0-9] -d -f -k -q -T -z),
    ffmpeg !-ts_from_file, ffprobe !-ts_from_file, gcc, g++, cc, c++, gfortran, collect2, as, ld, ld.bfd, ld.gold""",
)
TIME_TOOLS: Final = KnownTools(
    "Tools that work by times, unless they are called as standard tools. Times count for them in both modes.",
    """make, gmake, ninja, rsync, ls, dir, vdir, stat, find, date, touch, test, cp, mv, du, tree, tar, bsdtar, cpio,
    zip, 7z, 7z?, ffmpeg, ffprobe""",
)
FOLDER_WALKERS: Final = KnownTools(
    "Tools that use every name of a folder that they list.",
    "du, find, ls, rsync, tar, tree, zip",
)
ONE_DISK_WALKERS: Final = KnownTools(
    "Tools that skip other mounts. They do without the shared software if they come across it.",
    """find -xdev (*), find -mount (*), cp -x (-? --*), du -x (-? --*), ncdu -x (-? --*), rsync -x (-? --*),
    tree -x (-? --*), * --one-file-system (*)""",
)
COMPILERS: Final = KnownTools(
    "The parts of a compiler. They test for the file after `-o`, but replace it anyway.",
    "gcc, g++, cc, c++, cpp, cc1, cc1plus, gfortran, f951, collect2, lto1, lto-wrapper, as, ld, ld.bfd, ld.gold",
)
OVERWRITERS: Final = KnownTools("Tools that test for their output, but overwrite it anyway.", "sort, cp (-f -T)")
RENAMERS: Final = KnownTools("Tools that test for their output, but replace it anyway.", "mv (-f -T)")
REMOVERS: Final = KnownTools("Tools that do not mind if the file to delete is absent.", "rm -f (-r)")
FOLDER_MAKERS: Final = KnownTools(
    "Tools that do not mind if the folder to create exists.",
    "mkdir -p (-v), mkdir --parents (-v)",
)
BLIND_APPENDERS: Final = KnownTools("Tools that, like shells, never check whether they append to an empty file.", "tee")
LOCKERS: Final = KnownTools("Tools that take a lock on a file which they only read.", "flock")
NETWORK_TOOLS: Final = KnownTools(
    "Tools that connect to other programs. Where connections are not intercepted, starting one counts as a connection.",
    """curl, wget, aria2c, http, https, xh, nc, ncat, socat, ssh, scp, sftp, rclone, aws, az, gcloud, gsutil, gh,
    psql, mysql, mariadb, mongosh, redis-cli, docker, podman, kubectl, sbatch, qsub, mail, sendmail, yt-dlp""",
)
OWNER_CHANGERS: Final = KnownTools(
    "Tools that run in place, since a view has only one user and group.",
    "chgrp, chown, setfacl",
)
PATH_OPENERS: Final = KnownTools(
    "Tools that only open or print a path. Without a view, only they can take absolute paths to other devices.",
    """cd, echo, exit, false, sleep, true, cat, chmod, cmp, comm, cp, dd, grep, egrep, fgrep, head, join, ls, mkdir,
    mktemp, mv, paste, rm, rmdir, sort, split, tail, tee, touch, uniq, wc, b2sum, cksum, md5sum, sha[1-5]*sum, bunzip2,
    bzip2, gunzip, gzip, pigz, unxz, unzip, xz, zcat, zstd, ffmpeg, ffprobe, HandBrakeCLI, flac, lame, oggenc, opusenc,
    sox, composite, convert, identify, magick, mogrify, avifenc, cwebp, jpegoptim, optipng, pngquant, gs, pdftoppm,
    pdftotext, tesseract""",
)
NON_READERS: Final = KnownTools(
    "Those of them that read no file, and so may accompany another one.",
    "cd, echo, exit, false, mkdir, sleep, true",
)
TEXT_EMBEDDERS: Final = KnownTools(
    "Those of them that can put an argument into a title or an image. A run must use each absolute path that they get.",
    "ffmpeg, HandBrakeCLI, flac, lame, oggenc, opusenc, sox, composite, convert, magick, mogrify, gs",
)
PATTERN_TOOLS: Final = KnownTools(
    "Those of them that look for text. An absolute path in their pattern, their first operand, keeps a run at home.",
    "grep, egrep, fgrep",
)
PATTERN_OPTIONS: Final = KnownNames(
    "The options after which those tools take further text.",
    "-e, --regexp, --expression",
)
DEVICE_REPORTERS: Final = KnownTools(
    "Tools that describe their device. A command that names one is not cached.",
    "df, free, hostname, lscpu, nvidia-smi, ps, uptime",
)
UNSEEN_EXAMINERS: Final = KnownTools("Tools whose requests bypass a view. Their runs are not cached.", "stat --c* (*)")
LOCALE_USERS: Final = KnownTools(
    "Tools whose order or formats depend on the locale. A device that lacks yours refuses their commands.",
    "sort, ls, comm, join, date, cal, printf, seq, numfmt, awk, gawk, mawk, iconv, locale, R, Rscript, java",
)
FOLDER_READERS: Final = KnownNames(
    "Python modules that read the current folder during an import, but work the same in any other.",
    "inspect, rich",
)

# --- recipes of builds -----------------------------------------------------------------------------------------------

TRIVIAL_TOOLS: Final = KnownTools(
    "Tools that compute next to nothing. A recipe that has only these runs at once, without a slot.",
    """:, [, [[, }, basename, case, cat, cd, chmod, cmp, cp, dirname, done, echo, esac, exit, export, false, fi, for,
    install, ln, ls, mkdir, mv, printf, pwd, rm, rmdir, set, test, touch, true, unset""",
)
BUILD_STARTERS: Final = KnownTools(
    "Tools that wait for further recipes. A recipe that has one also runs at once.",
    "make, gmake, remake, meshwit, meshwit-cc",
)
DEVICE_CONTROLLERS: Final = KnownTools(
    "Tools that act on the processes or services of their device. A recipe that has one stays on yours.",
    "kill, killall, pkill, pgrep, sudo, doas, docker, podman, systemctl, xdg-open",
)

# --- tools that differ between systems -------------------------------------------------------------------------------

UNLIKE_WITHOUT_GNU: Final = KnownTools(
    "Tools whose output or options on macOS (BSD) and Android (toybox) differ from those of GNU.",
    """awk, base64, cksum, date, du, find, fmt, ls, md5sum, od, readlink, realpath, sed, seq, sort, split, stat, tar,
    wc, xargs, cp -*[rRa]* (*), grep -*[Prz]* (*), uniq -*c* (*)""",
)
UNLIKE_ON_WINDOWS: Final = KnownTools(
    "Tools of Git for Windows that differ from those on Linux, in line ends, marks or the details of files.",
    "awk, gawk, sed, grep, egrep, fgrep, b2sum, md5sum, sha[1-5]*sum, du, find, ls, stat, tar, readlink, realpath",
)
WINDOWS_NAMESAKES: Final = KnownTools(
    "Programs of Windows itself, which share only their names with those of other systems.",
    "convert, expand, fc, find, more, ping, sort, timeout, tree",
)
LAUNCHERS: Final = KnownTools(
    "Tools that start a program among their arguments, which then counts too.",
    "command, env, find, flock, nice, nohup, stdbuf, sudo, time, timeout, xargs",
)

# --- native code in named maps ---------------------------------------------------------------------------------------

OBSERVABLE_PACKAGES: Final = KnownNames(
    "Python packages whose native code only computes, or reads in ways that a named map observes without a view.",
    """PIL, bottleneck, charset_normalizer, contourpy, joblib, kiwisolver, llvmlite, markupsafe, matplotlib, meshwit,
    msgspec, numba, numexpr, numpy, orjson, pandas, psutil, pyarrow, pydantic_core, regex, scipy, skimage, sklearn,
    statsmodels, threadpoolctl, torch, yaml""",
)
OPAQUE_MODULES: Final = KnownNames(
    "The exceptions within those packages and Python's standard library.",
    "_dbm, _gdbm, _tkinter, pyarrow._fs, pyarrow._flight",
)
COMPUTING_LIBRARIES: Final = KnownNames(
    "Libraries that those packages load with `ctypes`, and that only compute.",
    """*openblas*, libblas.*, libblis.*, libflexiblas*, *mkl_rt*, libgomp*, libiomp*, libomp[.-]*, vcomp*, *tbb.*,
    tbb12.*, vcruntime*, msvcp*, libtorch*, libllvmlite.*, libcuda*, libcublas*, libcudnn*, libnvrtc*, libnvjitlink*,
    libnvidia-ml.*""",
)
SYSTEM_LIBRARIES: Final = KnownNames(
    "Libraries of the system, of which only the following functions are known to read no input.",
    "libc.*, libc-*, libsystem.*, libpython3*, python?dll, python3*, kernel32*, psapi*, ucrtbase*",
)
PROCESS_FUNCTIONS: Final = KnownNames(
    "Functions with which libraries examine or set up their own process.",
    """Py*, _Py*, dl_iterate_phdr, _dyld_*, gnu_get_libc_version, malloc_*, _heapmin, sysctlbyname, AddDllDirectory,
    CloseHandle, CreateToolhelp32Snapshot, EnumProcessModules*, GetCurrentProcess, GetLastError, GetLogicalProcessor*,
    GetModuleFileName*, LoadLibrary*, Module32*, OpenProcess, SetErrorMode""",
)

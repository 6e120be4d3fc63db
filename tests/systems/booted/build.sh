#!/usr/bin/env bash
# Builds, or updates, the disk of a Debian machine that has meshwit from this checkout. Needs root on Debian for x64.
#
#   build.sh DIR
#
# The results are DIR/disk, the kernel in DIR/root, and DIR/key, which logs in as "user" and as "root".
# Debian itself is fetched only once. Nothing is installed outside DIR.
set -euo pipefail

SUITE=bookworm
PYTHON_VERSION=3.14 # from conda-forge, since that of the suite is too old for meshwit
PACKAGES=linux-image-amd64,systemd-sysv,udev,libpam-systemd,dbus-user-session,polkitd,apparmor,openssh-server
PACKAGES+=,iproute2,procps,e2fsprogs,samba,cifs-utils,xz-utils,quota,libatomic1

fail() { echo "build.sh: $*" >&2; exit 2; }
step() { echo "build.sh: $*" >&2; }
inside() { env -i PATH=/usr/sbin:/usr/bin chroot "$root" "$@"; }

# Uses the mirror that this system uses. The initial RAM disk gets only the drivers of the disk, so it unpacks quickly.
fetch_debian() {
    local mirror
    # shellcheck disable=SC2016
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror; run apt-get update"
    rm -rf --one-file-system "$root"
    # shellcheck disable=SC2016
    mmdebstrap --quiet --variant=minbase --include="$PACKAGES" --dpkgopt=force-unsafe-io \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
        --essential-hook='cd "$1"
            mkdir -p etc/initramfs-tools/conf.d usr/share/initramfs-tools/modules.d
            echo MODULES=list >etc/initramfs-tools/conf.d/tests
            printf "%s\n" virtio_pci virtio_blk ext4 crc32c_generic >usr/share/initramfs-tools/modules.d/tests' \
        "$SUITE" "$root" "deb $mirror $SUITE main"
}

# The address is in the network of tests/netlab.py. Services that no scenario needs at boot would only slow it down.
configure() {
    [ -d "$root/home/user" ] || inside useradd -m -s /bin/bash user
    [ -f "$dir/key" ] || ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
    install -m 644 "$dir/key.pub" "$root/etc/ssh/tests.pub"
    echo 'AuthorizedKeysFile /etc/ssh/tests.pub' >"$root/etc/ssh/sshd_config.d/tests.conf"
    echo booted >"$root/etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 booted\n' >"$root/etc/hosts"
    echo LANG=C.UTF-8 >"$root/etc/default/locale"
    : >"$root/etc/resolv.conf"
    echo '/dev/vda / ext4 defaults 0 1' >"$root/etc/fstab"
    printf '[Match]\nName=eth0\n[Network]\nAddress=10.77.0.2/16\n' >"$root/etc/systemd/network/tests.network"
    inside systemctl -q enable systemd-networkd
    inside systemctl -q disable smbd nmbd samba-ad-dc systemd-networkd-wait-online
    inside systemctl -q mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap fstrim.timer
}

# The machine has no way to a package index, so the wheels for its Python are fetched here.
install_meshwit() {
    local wheels=$root/opt/wheels pip=("$dir/tools/bin/pip" -q --disable-pip-version-check)
    [ -x "$dir/tools/bin/pip" ] || python3 -m venv "$dir/tools"
    [ -x "$root/opt/python/bin/python3" ] ||
        micromamba create -q -y -p "$root/opt/python" --relocate-prefix /opt/python --always-copy \
            --override-channels -c conda-forge "python=$PYTHON_VERSION" >/dev/null
    [ -x "$root/opt/meshwit/bin/pip" ] || inside /opt/python/bin/python3 -m venv /opt/meshwit
    rm -rf "$wheels"
    "${pip[@]}" wheel --no-deps --ignore-requires-python -w "$wheels" "$checkout"
    local wheel=("$wheels"/meshwit-*.whl)
    "${pip[@]}" download --only-binary :all: --python-version "$PYTHON_VERSION" -d "$wheels" "${wheel[0]}[render]"
    inside /opt/meshwit/bin/pip -qq uninstall -y meshwit
    inside /opt/meshwit/bin/pip -q install --no-index --find-links /opt/wheels 'meshwit[render]'
    inside ln -sf /opt/meshwit/bin/meshwit /usr/local/bin/
    rm -r "$wheels"
}

[ $# = 1 ] || fail "usage: build.sh DIR"
for tool in mmdebstrap qemu-system-x86_64 ssh mkfs.ext4 ffmpeg; do
    command -v $tool >/dev/null ||
        fail "$tool is missing: apt install mmdebstrap qemu-system-x86 openssh-client e2fsprogs ffmpeg"
done
command -v micromamba >/dev/null || fail "micromamba is missing"
mkdir -p "$1"
dir=$(realpath "$1")
root=$dir/root
checkout=$(realpath "$(dirname "$0")/../../..")

if [ "$(cat "$dir/fetched" 2>/dev/null)" != "$SUITE $PACKAGES" ]; then
    step "Debian"
    rm -f "$dir/fetched"
    fetch_debian
    echo "$SUITE $PACKAGES" >"$dir/fetched"
fi
configure
step "meshwit"
install_meshwit
step "disk"
rm -f "$dir/disk"
mkfs.ext4 -q -d "$root" "$dir/disk" 16G >/dev/null

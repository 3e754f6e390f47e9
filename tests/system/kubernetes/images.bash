# Builds the container images for cluster.sh, without a registry. Every node imports $dir/images/*.tar.
# shellcheck disable=SC2154 # cluster.sh sets dir and arch

build_images() {
	local binary=$dir/root/usr/local/bin/lockfs
	mkdir -p "$dir/images"
	build_lockfs . "$binary"
	write_lockfs_image "$binary" "$("$binary" version | cut -d' ' -f2)" "$dir/images/lockfs.tar"
	write_busybox_image
	write_application_image
}

# build_lockfs CHECKOUT FILE
build_lockfs() { CGO_ENABLED=0 go build -C "$1" -trimpath -ldflags='-s -w' -o "$2" ./cmd/lockfs; }

# write_lockfs_image BINARY TAG FILE makes the image in the same way as make dist.
write_lockfs_image() { go run ./cmd/packaging/image --arch "$arch" --name "lockfs:$2" --out "$3" "$1"; }

# write_earlier_image builds lockfs:earlier from the last release.
write_earlier_image() {
	mkdir -p "$dir/source"
	git archive "$(last_release_commit)" | tar --extract --directory="$dir/source"
	build_lockfs "$dir/source" "$dir/source/lockfs"
	write_lockfs_image "$dir/source/lockfs" earlier "$dir/images/earlier.tar"
	rm -rf "$dir/source"
}

# The busybox image is also every pod's pause container.
write_busybox_image() {
	local bin=$dir/busybox/usr/bin name
	install -D -t "$bin" "$dir/root/bin/busybox"
	for name in $("$bin/busybox" --list); do
		[ -e "$bin/$name" ] || ln -s busybox "$bin/$name"
	done
	tar --create --file="$dir/layer.tar" --directory="$dir/busybox" .
	write_image busybox '["busybox:1.37"]'
}

# write_application_image has the contents that examples/kubernetes/app/Dockerfile describes, with
# this checkout's package. It doubles as the Debian of pod.yaml.
write_application_image() {
	tar --create --file="$dir/layer.tar" --directory="$dir/root" \
		--exclude={'./usr/bin/containerd*',./usr/bin/ctr,./usr/sbin,./usr/lib/cni,./usr/share,./var/lib,./root} .
	tar --append --file="$dir/layer.tar" --directory=fs/python --transform='s,^,usr/lib/python3/dist-packages/,' lockfs
	tar --append --file="$dir/layer.tar" --directory=examples/kubernetes app/worker.py
	write_image application '["shop:1", "debian:12"]'
}

# write_image NAME TAGS turns $dir/layer.tar into an image whose command sleeps forever.
write_image() {
	local sum
	sum=$(sha256sum <"$dir/layer.tar")
	cat >"$dir/config.json" <<-END
		{"os": "linux", "architecture": "$arch",
		"config": {"Cmd": ["sleep", "9999999"], "Env": ["PATH=/usr/local/bin:/usr/bin"]},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:${sum%% *}"]}}
	END
	echo '[{"Config": "config.json", "RepoTags": '"$2"', "Layers": ["layer.tar"]}]' >"$dir/manifest.json"
	tar --create --remove-files --file="$dir/images/$1.tar" --directory="$dir" manifest.json config.json layer.tar
}

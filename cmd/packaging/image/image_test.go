package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"testing"
	"time"
)

// TestImageDigestsResolveToBinary checks that following the digests from the image's index, as a
// container engine does, leads to the lockfs binary and its licenses.
func TestImageDigestsResolveToBinary(t *testing.T) {
	i := Image{Name: "lockfs:1.2.3", Arch: "arm64", Time: time.Unix(1766000000, 0).UTC(), Program: []byte("the program")}
	i.Licenses = map[string][]byte{"copyright": []byte("ours"), "third-party-licenses.txt": []byte("theirs")}
	var first, second bytes.Buffer
	if err := errors.Join(i.Write(&first), i.Write(&second)); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Error("two images of one program differ")
	}
	files := readTar(t, &first)
	blob := func(d descriptor) []byte {
		content := files[blobPath(d.Digest)]
		if len(content) != d.Size || digest(content) != d.Digest {
			t.Fatalf("%+v has %d bytes and the digest %s", d, len(content), digest(content))
		}
		return content
	}

	var index struct{ Manifests []descriptor }
	parse(t, files["index.json"], &index)
	if len(index.Manifests) != 1 || index.Manifests[0].Annotations["org.opencontainers.image.ref.name"] != i.Name {
		t.Fatalf("the index has %+v", index.Manifests)
	}
	var manifest struct {
		Config descriptor
		Layers []descriptor
	}
	parse(t, blob(index.Manifests[0]), &manifest)
	var config struct {
		Architecture string
		RootFS       struct {
			DiffIDs []string `json:"diff_ids"`
		}
	}
	parse(t, blob(manifest.Config), &config)
	z, err := gzip.NewReader(bytes.NewReader(blob(manifest.Layers[0])))
	if err != nil {
		t.Fatal(err)
	}
	layer, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	if config.Architecture != i.Arch || len(config.RootFS.DiffIDs) != 1 || config.RootFS.DiffIDs[0] != digest(layer) {
		t.Errorf("the configuration is %+v, and the layer has the digest %s", config, digest(layer))
	}
	const blockSize = 512
	if len(layer)%blockSize != 0 || !bytes.HasSuffix(layer, make([]byte, 2*blockSize)) {
		t.Errorf("the layer has %d bytes, and does not end with the two empty blocks of a tar archive", len(layer))
	}
	root := readTar(t, bytes.NewReader(layer))
	for path, want := range map[string]string{
		"usr/bin/lockfs":                                "the program",
		"usr/share/doc/lockfs/copyright":                "ours",
		"usr/share/doc/lockfs/third-party-licenses.txt": "theirs",
	} {
		if got := string(root[path]); got != want {
			t.Errorf("%s = %q, want %q", path, got, want)
		}
	}
}

func parse(t *testing.T, text []byte, into any) {
	t.Helper()
	if err := json.Unmarshal(text, into); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
}

// readTar returns the contents of each file in a tar archive, by name.
func readTar(t *testing.T, r io.Reader) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for in := tar.NewReader(r); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		if files[h.Name], err = io.ReadAll(in); err != nil {
			t.Fatal(err)
		}
	}
}

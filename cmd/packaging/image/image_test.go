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
// container engine does, leads to the lockfs binary.
func TestImageDigestsResolveToBinary(t *testing.T) {
	i := Image{Name: "lockfs:1.2.3", Arch: "arm64", Time: time.Unix(1766000000, 0).UTC(), Program: []byte("the program")}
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
	if program := readTar(t, bytes.NewReader(layer))["usr/bin/lockfs"]; !bytes.Equal(program, i.Program) {
		t.Errorf("usr/bin/lockfs = %q, want %q", program, i.Program)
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

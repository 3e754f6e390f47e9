package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// licenseDir is the directory in which the packages install the licenses, too.
const licenseDir = "usr/share/doc/lockfs/"

// Image is a container image that contains only the lockfs binary and its licenses, and mounts
// /locks by default.
type Image struct {
	Name     string // NAME:TAG
	Arch     string // as in GOARCH
	Time     time.Time
	Program  []byte
	Licenses map[string][]byte // the files of licenseDir, by name
}

// The media types of the OCI image specification.
const (
	layerType    = "application/vnd.oci.image.layer.v1.tar+gzip"
	configType   = "application/vnd.oci.image.config.v1+json"
	manifestType = "application/vnd.oci.image.manifest.v1+json"
	indexType    = "application/vnd.oci.image.index.v1+json"
)

// descriptor is an OCI content descriptor, which identifies a blob by its digest.
type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// object is a JSON object. Its keys are encoded in sorted order, which keeps images reproducible.
type object = map[string]any

// Write writes the image as a tar archive. The same Image always produces the same bytes.
func (i Image) Write(w io.Writer) error {
	files, err := i.rootFiles()
	if err != nil {
		return err
	}
	layer, err := compress(files)
	if err != nil {
		return err
	}

	a := &archive{tar: tar.NewWriter(w), time: i.Time}
	layerBlob := a.addBlob(layerType, layer)
	config := a.addJSON(configType, i.config(digest(files)))
	manifest := a.addJSON(manifestType, object{"schemaVersion": 2, "mediaType": manifestType, "config": config, "layers": []descriptor{layerBlob}})
	manifest.Annotations = map[string]string{
		"org.opencontainers.image.ref.name": i.Name,
		// Kubernetes expands a name without a registry to this form.
		"io.containerd.image.name": "docker.io/library/" + i.Name,
	}

	a.addFile("index.json", toJSON(object{"schemaVersion": 2, "mediaType": indexType, "manifests": []descriptor{manifest}}))
	a.addFile("oci-layout", toJSON(object{"imageLayoutVersion": "1.0.0"}))
	a.addFile("manifest.json", toJSON([]object{{ // for docker load
		"Config": blobPath(config.Digest), "Layers": []string{blobPath(layerBlob.Digest)}, "RepoTags": []string{i.Name},
	}}))
	if a.err != nil {
		return a.err
	}
	return a.tar.Close()
}

// config returns the OCI image configuration. diffID is the digest of the uncompressed layer.
func (i Image) config(diffID string) object {
	return object{
		"created": i.Time, "architecture": i.Arch, "os": "linux",
		"config": object{
			"Env":        []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"},
			"Entrypoint": []string{"lockfs"},
			"Cmd":        []string{"mount", "/locks"},
			"Volumes":    object{"/var/lib/lockfs": object{}},
			"StopSignal": "SIGTERM",
		},
		"rootfs":  object{"type": "layers", "diff_ids": []string{diffID}},
		"history": []object{{"created": i.Time, "created_by": "make dist"}},
	}
}

// rootFiles returns the container's root file system as a tar archive.
func (i Image) rootFiles() ([]byte, error) {
	b := &bytes.Buffer{}
	a := &archive{tar: tar.NewWriter(b), time: i.Time}
	dirs := []string{
		"locks/", "usr/", "usr/bin/", "usr/share/", "usr/share/doc/", licenseDir, "var/", "var/lib/", "var/lib/lockfs/",
	}
	for _, dir := range dirs {
		a.add(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o755}, nil)
	}
	a.add(&tar.Header{Typeflag: tar.TypeReg, Name: "usr/bin/lockfs", Mode: 0o755}, i.Program)
	for _, name := range slices.Sorted(maps.Keys(i.Licenses)) {
		a.addFile(licenseDir+name, i.Licenses[name])
	}
	if a.err != nil {
		return nil, a.err
	}
	err := a.tar.Close()
	return b.Bytes(), err
}

// archive writes files to a tar archive. It stores the first error in its err field, and ignores
// all later writes.
type archive struct {
	tar  *tar.Writer
	time time.Time
	err  error
}

func (a *archive) add(h *tar.Header, content []byte) {
	if a.err != nil {
		return
	}
	h.ModTime, h.Size = a.time, int64(len(content))
	a.err = a.tar.WriteHeader(h)
	if a.err == nil {
		_, a.err = a.tar.Write(content)
	}
}

func (a *archive) addFile(name string, content []byte) {
	a.add(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644}, content)
}

// addBlob adds content as a blob named after its digest, and returns its descriptor.
func (a *archive) addBlob(mediaType string, content []byte) descriptor {
	d := descriptor{MediaType: mediaType, Digest: digest(content), Size: len(content)}
	a.addFile(blobPath(d.Digest), content)
	return d
}

func (a *archive) addJSON(mediaType string, v any) descriptor { return a.addBlob(mediaType, toJSON(v)) }

func compress(content []byte) ([]byte, error) {
	b := &bytes.Buffer{}
	z := gzip.NewWriter(b)
	if _, err := z.Write(content); err != nil {
		return nil, err
	}
	err := z.Close()
	return b.Bytes(), err
}

func digest(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

func blobPath(digest string) string { return "blobs/sha256/" + digest[len("sha256:"):] }

// toJSON marshals v, and panics if that fails.
func toJSON(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}

// Image builds a container image that contains only the lockfs binary and its licenses. It needs no
// container engine.
//
// The output is an OCI image layout, which podman load reads. It also includes the manifest.json
// that docker load needs.
//
//	image --arch amd64 --name lockfs:0.4.0 --time 1766000000 --license LICENSE --out lockfs.tar build/lockfs
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

func main() {
	i := Image{Licenses: map[string][]byte{}}
	flag.StringVar(&i.Arch, "arch", "", "the program is for `GOARCH`")
	flag.StringVar(&i.Name, "name", "", "call the image `NAME:TAG`")
	flag.Func("license", "copy `FILE` to /"+licenseDir+"; may be repeated", func(path string) error {
		text, err := os.ReadFile(path)
		i.Licenses[filepath.Base(path)] = text
		return err
	})
	seconds := flag.Int64("time", 0, "date all files `SECONDS` after 1970")
	out := flag.String("out", "", "write the image to `FILE`")
	flag.Parse()
	i.Time = time.Unix(*seconds, 0).UTC()
	if i.Arch == "" || i.Name == "" || *out == "" || flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "image: expected --arch, --name, --out and the program")
		os.Exit(64)
	}
	if err := writeFile(i, flag.Arg(0), *out); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

// writeFile builds an image around the binary at the path program, and writes the image to the path
// out.
func writeFile(i Image, program, out string) error {
	var err error
	i.Program, err = os.ReadFile(program)
	if err != nil {
		return err
	}
	f, err := os.Create(out)
	if err != nil {
		return err
	}
	if err := i.Write(f); err != nil {
		f.Close()
		return err
	}
	return f.Close()
}

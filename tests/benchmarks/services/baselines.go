package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// baseline is another lockfs binary, such as the last release, that is measured in the same run.
type baseline struct{ name, binary string }

// baselines is the value of the -baseline flag. It implements flag.Value.
type baselines []baseline

func (list *baselines) String() string { return fmt.Sprint([]baseline(*list)) }

// Set adds a baseline, given as NAME=PATH.
func (list *baselines) Set(value string) error {
	name, binary, _ := strings.Cut(value, "=")
	if name == "" || !filepath.IsAbs(binary) {
		return errors.New("pass a name and an absolute path, such as 0.11=/opt/lockfs-0.11/lockfs")
	}
	if slices.ContainsFunc(*list, func(b baseline) bool { return b.name == name }) {
		return fmt.Errorf("another baseline is already called %q", name)
	}
	if _, err := exec.LookPath(binary); err != nil {
		return err
	}
	*list = append(*list, baseline{name: name, binary: binary})
	return nil
}

// services returns a lockfs cluster with the given topology for each baseline.
func (list *baselines) services(t topology) (all []*service) {
	for _, b := range *list {
		s := lockfsService(b.binary, t)
		s.Name = "lockfs " + b.name
		s.Kind = baselineKind

		// All lockfs clusters use the same host names, so each needs its own directory.
		start := s.start
		s.start = func(s *service, dir string) error {
			own, err := os.MkdirTemp(dir, "baseline.")
			if err != nil {
				return err
			}
			return start(s, own)
		}
		all = append(all, s)
	}
	return all
}

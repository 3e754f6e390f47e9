package kubernetes

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// newObject maps each API version and kind that the manifests use to a constructor for the Go type
// into which such an object is decoded.
var newObject = map[string]func() any{
	"v1 Namespace":             func() any { return &core.Namespace{} },
	"v1 Service":               func() any { return &core.Service{} },
	"v1 PersistentVolume":      func() any { return &core.PersistentVolume{} },
	"v1 PersistentVolumeClaim": func() any { return &core.PersistentVolumeClaim{} },
	"v1 Pod":                   func() any { return &core.Pod{} },
	"apps/v1 DaemonSet":        func() any { return &apps.DaemonSet{} },
	"apps/v1 Deployment":       func() any { return &apps.Deployment{} },
	"batch/v1 CronJob":         func() any { return &batch.CronJob{} },
}

// TestManifestsAreValid strictly decodes every object in every manifest. Unknown and duplicate
// fields are errors.
func TestManifestsAreValid(t *testing.T) {
	for _, file := range []string{"lockfs.yaml", "pod.yaml", "app/deployment.yaml", "app/cronjob.yaml"} {
		text, err := os.ReadFile(filepath.Join("../../../examples/kubernetes", file))
		if err != nil {
			t.Fatal(err)
		}

		for document := range bytes.SplitSeq(text, []byte("\n---\n")) {
			var kind struct{ APIVersion, Kind string }
			if err := yaml.Unmarshal(document, &kind); err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			name := kind.APIVersion + " " + kind.Kind
			if newObject[name] == nil {
				t.Errorf("%s: this test does not know %q", file, name)
				continue
			}

			object := newObject[name]()
			if err := yaml.UnmarshalStrict(document, object); err != nil {
				t.Errorf("%s: %s: %v", file, name, err)
			}
			if set, ok := object.(*apps.DaemonSet); ok {
				checkUpdates(t, set)
				checkStandby(t, set)
			}
		}
	}
}

// checkUpdates checks that a DaemonSet lets a new pod take over from the old one, and that it
// avoids mistakes that the API server would reject.
func checkUpdates(t *testing.T, set *apps.DaemonSet) {
	pod, update := set.Spec.Template.Spec, set.Spec.UpdateStrategy.RollingUpdate
	if !pod.HostPID || !pod.HostNetwork || update.MaxSurge.IntValue() != 1 || update.MaxUnavailable.IntValue() != 0 {
		t.Errorf("%s: the next pod cannot take over", set.Name)
	}

	for key, value := range set.Spec.Selector.MatchLabels {
		if set.Spec.Template.Labels[key] != value {
			t.Errorf("%s: the selector does not match the label %s", set.Name, key)
		}
	}

	volumes := map[string]bool{}
	for _, v := range pod.Volumes {
		volumes[v.Name] = true
	}
	for _, c := range pod.Containers {
		if len(c.Ports) > 0 {
			t.Errorf("%s: two pods with the ports %v cannot run on one node", c.Name, c.Ports)
		}
		for _, m := range c.VolumeMounts {
			if !volumes[m.Name] {
				t.Errorf("%s: there is no volume %s", c.Name, m.Name)
			}
		}
	}
}

// checkStandby checks that a DaemonSet has a standby, which can read the daemon's fence table.
func checkStandby(t *testing.T, set *apps.DaemonSet) {
	containers := set.Spec.Template.Spec.Containers
	if len(containers) != 2 || !slices.Equal(containers[1].Args, []string{"standby"}) {
		t.Fatalf("%s: want the daemon's container, and then the standby's", set.Name)
	}
	daemon, standby := containers[0], containers[1]
	if standby.Image != daemon.Image {
		t.Errorf("%s: the standby's image is %s, want %s", set.Name, standby.Image, daemon.Image)
	}
	for _, path := range []string{"/var/lib/lockfs", "/dev/shm"} {
		if volume := volumeAt(daemon, path); volume == "" || volume != volumeAt(standby, path) {
			t.Errorf("%s: the containers do not share a volume at %s", set.Name, path)
		}
	}
}

// volumeAt returns the name of the volume that a container mounts at a path, or "".
func volumeAt(c core.Container, path string) string {
	for _, m := range c.VolumeMounts {
		if m.MountPath == path {
			return m.Name
		}
	}
	return ""
}

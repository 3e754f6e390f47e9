// Package kubernetes checks the manifests in examples/kubernetes against the Kubernetes API types.
// It is a separate module, so that lockfs does not depend on those types. run.sh runs the
// manifest's daemons in containers without Kubernetes, and cluster.sh tests the manifest and the
// Helm chart on a real cluster.
package kubernetes

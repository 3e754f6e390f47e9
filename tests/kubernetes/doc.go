// Package kubernetes checks the manifests in examples/kubernetes against the types of the
// Kubernetes API. It is a module of its own, so that lockfs does not depend on them. run.sh runs
// the daemons of the manifest in containers, without Kubernetes; cluster.sh runs them on a real
// node.
package kubernetes

// Package kubernetes checks the manifests in examples/kubernetes against the Kubernetes API types.
// It is a separate module, so that lockfs does not depend on those types. run.sh runs the
// manifest's daemons in containers without Kubernetes, and cluster.sh runs them on a real node.
package kubernetes

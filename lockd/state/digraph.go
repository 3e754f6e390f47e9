// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "math"

// digraph is a directed graph. The zero value is empty.
type digraph struct {
	lastEdge []int32 // per vertex: index in edges of its newest edge, or -1
	edges    []digraphEdge
}

type vertex int32

type digraphEdge struct {
	to       vertex
	previous int32 // the edge from the same vertex that was added before, or -1
}

func (g *digraph) addVertex() vertex {
	g.lastEdge = append(g.lastEdge, -1)
	return vertex(len(g.lastEdge) - 1)
}

// addEdge adds an edge between two different vertices.
func (g *digraph) addEdge(from, to vertex) {
	g.edges = append(g.edges, digraphEdge{to, g.lastEdge[from]})
	g.lastEdge[from] = int32(len(g.edges) - 1)
}

// findCycles reports for each vertex whether a cycle passes through it. It uses Tarjan's strongly
// connected components algorithm, and so follows each edge once.
func (g *digraph) findCycles() (isInCycle []bool) {
	const finished = math.MaxInt32
	isInCycle = make([]bool, len(g.lastEdge))
	var open []vertex // visited vertices whose component is not complete
	// lowest holds each vertex's low-link: the lowest position on the algorithm's stack that the
	// vertex is known to reach. Positions start at 1, and 0 means that the vertex has not been
	// visited.
	lowest := make([]int32, len(g.lastEdge))

	var visit func(v vertex)
	visit = func(v vertex) {
		open = append(open, v)
		own := int32(len(open))
		lowest[v] = own
		for e := g.lastEdge[v]; e >= 0; e = g.edges[e].previous {
			to := g.edges[e].to
			if lowest[to] == 0 {
				visit(to)
			}
			lowest[v] = min(lowest[v], lowest[to])
		}

		if lowest[v] < own {
			return
		}
		component := open[own-1:]
		for _, member := range component {
			lowest[member], isInCycle[member] = finished, len(component) > 1
		}
		open = open[:own-1]
	}

	for v := range lowest {
		if lowest[v] == 0 {
			visit(vertex(v))
		}
	}
	return isInCycle
}

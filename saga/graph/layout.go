package graph

import (
	"slices"
	"sort"

	"github.com/qiao-tx/qiao/saga/statelang"
)

// node is an element of the layout: the box of a state, the dot that marks the start, or a bend. A bend is an invisible
// node that reserves room for an edge in a layer that the edge crosses.
type node struct {
	state   *statelang.State // nil for the start dot and for bends
	isStart bool
	layer   int
	// x and y are the coordinates of the node's centre, and w and h are its size.
	x, y float64
	w, h float64
}

// edge is an arrow from one node to another. It passes through one bend in each layer between them.
type edge struct {
	from, to *node
	bends    []*node
	label    string
	kind     string // "next", "catch" or "undo"
	// isBack is set if the edge closes a cycle, and so does not lead downwards.
	isBack bool
}

// layout holds the positions of a state machine's nodes and edges. The nodes are arranged in horizontal layers.
type layout struct {
	nodes  []*node
	edges  []*edge
	layers [][]*node
	width  float64
	height float64
}

// Sizes and distances, in pixels.
const (
	boxWidth, boxHeight = 196, 46
	gapX, gapY          = 56, 66
	margin              = 28
	bendWidth           = 14
	// backLaneWidth is the room that each back edge needs at the right side of the image.
	backLaneWidth = 24
)

// arrange computes the layout of a state machine. A state's layer is the length of the longest path to it from the
// start. A compensation is put in the layer of the state that it undoes. Within a layer, nodes are ordered by the
// positions of their neighbours.
func arrange(m *statelang.Machine) *layout {
	l := &layout{}
	byName := map[string]*node{}
	add := func(s *statelang.State) *node {
		n := &node{state: s, w: boxWidth, h: boxHeight}
		switch s.Type {
		case statelang.Succeed, statelang.Fail:
			n.w = 120
		case statelang.Choice:
			n.h = 58
		}
		byName[s.Name] = n
		l.nodes = append(l.nodes, n)
		return n
	}
	for _, name := range m.Order {
		add(m.States[name])
	}
	dot := &node{isStart: true, w: 18, h: 18}
	l.nodes = append(l.nodes, dot)
	l.edges = append(l.edges, &edge{from: dot, to: byName[m.StartState], kind: "next"})
	for _, name := range m.Order {
		l.addEdges(m.States[name], byName)
	}

	l.assignLayers(dot)
	l.placeCompensations()
	l.addBends()
	l.orderLayers()
	l.assignCoordinates()
	return l
}

// addEdges adds the edges that leave the state s.
func (l *layout) addEdges(s *statelang.State, byName map[string]*node) {
	from := byName[s.Name]
	add := func(to, kind, label string) {
		if n := byName[to]; n != nil {
			l.edges = append(l.edges, &edge{from: from, to: n, kind: kind, label: label})
		}
	}
	for _, c := range s.Choices {
		add(c.Next, "next", c.Expression)
	}
	add(s.Default, "next", "otherwise")
	add(s.Next, "next", "")
	for _, c := range s.Catch {
		add(c.Next, "catch", shortClassNames(c.Exceptions))
	}
	if s.CompensateState != "" {
		add(s.CompensateState, "undo", "")
	}
}

// assignLayers assigns each node to a layer, by the longest path that leads to it. A depth-first search first marks the edges
// that close a cycle as back edges, and these are ignored.
func (l *layout) assignLayers(dot *node) {
	outgoing := map[*node][]*edge{}
	for _, e := range l.edges {
		if e.kind != "undo" {
			outgoing[e.from] = append(outgoing[e.from], e)
		}
	}
	onStack := map[*node]bool{}
	done := map[*node]bool{}
	var sorted []*node
	var visit func(n *node)
	visit = func(n *node) {
		onStack[n] = true
		for _, e := range outgoing[n] {
			if onStack[e.to] {
				e.isBack = true
			} else if !done[e.to] {
				visit(e.to)
			}
		}
		onStack[n] = false
		done[n] = true
		sorted = append(sorted, n)
	}
	visit(dot)
	for _, n := range l.nodes {
		if !done[n] {
			visit(n)
		}
	}

	// The reverse of the order in which the search has finished the nodes is a topological order.
	slices.Reverse(sorted)
	for _, n := range sorted {
		for _, e := range outgoing[n] {
			if !e.isBack {
				e.to.layer = max(e.to.layer, n.layer+1)
			}
		}
	}
}

// placeCompensations moves each compensation into the layer of the state that it undoes, and then fills l.layers.
func (l *layout) placeCompensations() {
	for _, e := range l.edges {
		if e.kind == "undo" && e.to.layer == 0 { // Layer 0 means that no other edge has placed it.
			e.to.layer = e.from.layer
		}
	}
	last := 0
	for _, n := range l.nodes {
		last = max(last, n.layer)
	}
	l.layers = make([][]*node, last+1)
	for _, n := range l.nodes {
		l.layers[n.layer] = append(l.layers[n.layer], n)
	}
}

// addBends adds a bend to each edge for every layer that the edge crosses.
func (l *layout) addBends() {
	for _, e := range l.edges {
		if e.kind == "undo" || e.isBack {
			continue
		}
		for layer := e.from.layer + 1; layer < e.to.layer; layer++ {
			b := &node{layer: layer, w: bendWidth}
			l.layers[layer] = append(l.layers[layer], b)
			e.bends = append(e.bends, b)
		}
	}
}

// neighbours maps each node to the nodes and bends that are directly connected to it, ignoring back edges.
func (l *layout) neighbours() map[*node][]*node {
	all := map[*node][]*node{}
	join := func(a, b *node) {
		all[a] = append(all[a], b)
		all[b] = append(all[b], a)
	}
	for _, e := range l.edges {
		if e.isBack {
			continue
		}
		previous := e.from
		for _, b := range e.bends {
			join(previous, b)
			previous = b
		}
		join(previous, e.to)
	}
	return all
}

// orderLayers reduces edge crossings by sorting each layer by the average position of each node's neighbours. It sweeps over
// the layers several times, alternately downwards and upwards.
func (l *layout) orderLayers() {
	neighbours := l.neighbours()
	l.spread()
	const sweeps = 8
	for sweep := range sweeps {
		for i := range l.layers {
			if sweep%2 == 1 { // Sweep upwards.
				i = len(l.layers) - 1 - i
			}
			targetX := map[*node]float64{}
			for _, n := range l.layers[i] {
				targetX[n] = averageX(n, neighbours[n])
			}
			layer := l.layers[i]
			sort.SliceStable(layer, func(a, b int) bool { return targetX[layer[a]] < targetX[layer[b]] })
			l.spread()
		}
	}
}

// averageX returns the average x coordinate of n's neighbours, or n's own if it has none.
func averageX(n *node, neighbours []*node) float64 {
	if len(neighbours) == 0 {
		return n.x
	}
	sum := 0.0
	for _, other := range neighbours {
		sum += other.x
	}
	return sum / float64(len(neighbours))
}

// spread places the nodes of each layer side by side, centred on x = 0.
func (l *layout) spread() {
	for _, layer := range l.layers {
		total := -float64(gapX)
		for _, n := range layer {
			total += n.w + gapX
		}
		x := -total / 2
		for _, n := range layer {
			n.x = x + n.w/2
			x += n.w + gapX
		}
	}
}

// assignCoordinates computes the final coordinates and the size of the image. It moves each node towards its neighbours as far as
// the order within its layer allows, and then shifts all nodes inside the margins.
func (l *layout) assignCoordinates() {
	neighbours := l.neighbours()
	const rounds = 30
	for range rounds {
		for _, layer := range l.layers {
			for i, n := range layer {
				x := averageX(n, neighbours[n])
				if i > 0 {
					x = max(x, layer[i-1].x+(layer[i-1].w+n.w)/2+gapX)
				}
				if i+1 < len(layer) {
					x = min(x, layer[i+1].x-(layer[i+1].w+n.w)/2-gapX)
				}
				n.x = x
			}
		}
	}

	// Stack the layers from the top, and find the left and right ends of the diagram.
	y := float64(margin)
	left, right := 0.0, 0.0
	for _, layer := range l.layers {
		height := 0.0
		for _, n := range layer {
			height = max(height, n.h)
			left = min(left, n.x-n.w/2)
			right = max(right, n.x+n.w/2)
		}
		for _, n := range layer {
			n.y = y + height/2
		}
		y += height + gapY
	}
	for _, layer := range l.layers {
		for _, n := range layer {
			n.x += margin - left
		}
	}

	backEdges := 0
	for _, e := range l.edges {
		if e.isBack {
			backEdges++
		}
	}
	l.width = right - left + 2*margin + float64(backEdges)*backLaneWidth
	l.height = y - gapY + margin
}

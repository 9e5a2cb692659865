package statelang

import (
	"math"
	"strconv"
	"strings"
)

// fromLayout converts a diagram saved by Seata's visual designer before 2.0 into an ordinary state machine definition.
// The diagram consists of nodes and edges with their positions on the screen. Java does this in
// org.apache.seata.saga.statelang.parser.utils.DesignerJsonTransformer.
func (p *parser) fromLayout(root *node) *node {
	p.fromDiagram = true
	l := &diagramConverter{parser: p, boxes: map[string]*box{}, states: &node{path: "$.States", kind: object}}
	machine := &node{path: "$", kind: object}
	for _, n := range root.get("nodes").items {
		l.convertBox(n, machine)
	}
	for _, e := range root.get("edges").items {
		l.convertEdge(e, machine)
	}
	machine.set("States", l.states)
	return machine
}

// diagramConverter holds the state of fromLayout while it converts a diagram.
type diagramConverter struct {
	*parser
	boxes  map[string]*box // by the id of the diagram node
	order  []*box
	states *node
}

// box is a node of the designer's diagram.
type box struct {
	*node
	stateType, stateID string
	state              *node // the resulting state; nil for a Start or Catch node
}

// set adds a key to an object, or replaces the key's value.
func (n *node) set(key string, v *node) {
	for i, m := range n.members {
		if m.key == key {
			n.members[i].node = v
			return
		}
	}
	n.members = append(n.members, member{key, v})
}

// text returns the string value of an object's key, or "" if the key is missing or its value is not a string.
func (n *node) text(key string) string {
	if v := n.get(key); v != nil {
		s, _ := v.value.(string)
		return s
	}
	return ""
}

// stringNode returns a JSON string node.
func stringNode(path, s string) *node { return &node{path: path, value: s} }

// convertBox converts a diagram node to a state. The Start node holds the properties of the machine instead.
func (l *diagramConverter) convertBox(n *node, machine *node) {
	b := &box{node: n, stateType: n.text("stateType"), stateID: n.text("stateId")}
	l.boxes[n.text("id")] = b
	l.order = append(l.order, b)
	props := n.get("stateProps")
	switch b.stateType {
	case "Start":
		if props != nil && props.get("StateMachine") != nil {
			machine.members = append(machine.members, props.get("StateMachine").members...)
		}
		return
	case "Catch":
		return
	}
	if l.states.get(b.stateID) != nil {
		l.fail(n, "a second node has the stateId %q; rename one", b.stateID)
		return
	}
	path := keyPath("$.States", b.stateID)
	b.state = &node{path: path, kind: object}
	if label := n.text("label"); label != "" {
		b.state.set("Comment", stringNode(path+".Comment", label))
	}
	if props != nil {
		for _, m := range props.members {
			b.state.set(m.key, m.node)
		}
	}
	stateType := b.stateType
	if stateType == "Compensation" {
		stateType = ServiceTask
	}
	b.state.set("Type", stringNode(path+".Type", stateType))
	l.states.set(b.stateID, b.state)
}

// convertEdge converts a diagram edge to the key that it represents, such as Next, StartState or CompensateState.
func (l *diagramConverter) convertEdge(e *node, machine *node) {
	from := l.boxes[e.text("source")]
	to := l.boxes[e.text("target")]
	if from == nil || to == nil {
		if e.text("source") != "" {
			l.fail(e, "the edge leads from or to no node")
		}
		return
	}
	target := stringNode(e.path, to.stateID)
	switch {
	case from.stateType == "Start":
		machine.set("StartState", target)
	case from.stateType == "Catch":
		l.convertCatchEdge(e, from, target)
	case from.state == nil:
		l.fail(e, "an edge cannot leave a node of type %q", from.stateType)
	case from.stateType == Choice:
		l.convertChoiceEdge(e, from, target)
	case to.stateType == "Compensation" && (from.stateType == ServiceTask || from.stateType == SubStateMachine):
		from.state.set("CompensateState", target)
	default:
		from.state.set("Next", target)
	}
}

// convertChoiceEdge adds an edge that leaves a Choice node to that state's Choices, or makes it the Default.
func (l *diagramConverter) convertChoiceEdge(e *node, from *box, target *node) {
	props := e.get("stateProps")
	if props == nil {
		return
	}
	if isDefault := props.get("Default"); isDefault != nil && isDefault.value == true {
		from.state.set("Default", target)
		return
	}
	branch := &node{path: e.path, kind: object}
	if x := props.get("Expression"); x != nil {
		branch.set("Expression", x)
	}
	branch.set("Next", target)
	appendTo(from.state, "Choices", branch)
}

// convertCatchEdge converts an edge that leaves a Catch node to a Catch rule of a task. The diagram does not link the node to its
// task: the task is found by checking which box the Catch node overlaps on the screen.
func (l *diagramConverter) convertCatchEdge(e *node, from *box, target *node) {
	for _, b := range l.order {
		canCatch := b.stateType == ServiceTask || b.stateType == ScriptTask
		if !canCatch || !overlaps(from.node, b.node) || b.state == nil {
			continue
		}
		if props := e.get("stateProps"); props != nil && props.get("Exceptions") != nil {
			clause := &node{path: e.path, kind: object}
			clause.set("Exceptions", props.get("Exceptions"))
			clause.set("Next", target)
			appendTo(b.state, "Catch", clause)
		}
		return
	}
	l.fail(from.node, "the Catch node touches no task; move it onto the border of one")
}

// appendTo appends an item to the array under an object's key. It creates the array if necessary.
func appendTo(n *node, key string, item *node) {
	list := n.get(key)
	if list == nil {
		list = &node{path: keyPath(n.path, key), kind: array}
		n.set(key, list)
	}
	list.items = append(list.items, item)
}

// overlaps reports whether two diagram nodes overlap on the screen.
func overlaps(a, b *node) bool {
	aw, ah := boxSize(a)
	bw, bh := boxSize(b)
	return math.Abs(coordinate(a, "x")-coordinate(b, "x")) < (aw+bw)/2 &&
		math.Abs(coordinate(a, "y")-coordinate(b, "y")) < (ah+bh)/2
}

// coordinate returns the number under the key "x" or "y" of a diagram node, or NaN if there is none.
func coordinate(n *node, key string) float64 {
	if v := n.get(key); v != nil {
		switch number := v.plain().(type) {
		case int64:
			return float64(number)
		case float64:
			return number
		}
	}
	return math.NaN()
}

// boxSize parses the size of a diagram node, such as "110*48".
func boxSize(n *node) (w, h float64) {
	left, right, _ := strings.Cut(n.text("size"), "*")
	w, _ = strconv.ParseFloat(left, 64)
	h, _ = strconv.ParseFloat(right, 64)
	return w, h
}

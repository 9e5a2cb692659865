package graph

import (
	"fmt"
	"html"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// Progress describes how far one saga has run. With the zero value, SVG draws only the definition.
type Progress struct {
	// ID, Status and Compensation are printed above the diagram.
	ID                   string
	Status, Compensation machine.Status
	// Rows holds the logged runs of the saga's states.
	Rows []*machine.Row
}

// style is the image's style sheet. The classes SU, FA, UN, RU and SK are the values
// of machine.Status: succeeded, failed, unknown, running and skipped.
const style = `
text{font:13px system-ui,-apple-system,"Segoe UI",sans-serif;fill:#1f2933;text-anchor:middle}
.small{font-size:11px;fill:#52606d}.title{font-size:15px;font-weight:600;text-anchor:start}.left{text-anchor:start}
.box{fill:#fff;stroke:#52606d;stroke-width:1.4}.undo{stroke-dasharray:5 3}
.edge{fill:none;stroke:#7b8794;stroke-width:1.4}.catch{stroke:#c0392b;stroke-dasharray:2 3}.dashed{stroke:#9b59b6;stroke-dasharray:6 4}
.SU{fill:#d9f2e0;stroke:#1e8449}.FA{fill:#fadbd8;stroke:#c0392b}.UN{fill:#fdebd0;stroke:#ca6f1e}.RU{fill:#d6eaf8;stroke:#2471a3}.SK{fill:#eceff1;stroke:#78909c}
.never{opacity:.55}.label{fill:#fff;fill-opacity:.85}
`

// SVG returns an SVG image of a state machine, in which the states that have run are coloured by their status.
func SVG(m *statelang.Machine, p Progress) []byte {
	d := &drawing{layout: arrange(m), runs: map[string][]*machine.Row{}, hasProgress: p.ID != "" || len(p.Rows) > 0}
	for _, r := range p.Rows {
		name, _ := r.State()
		if s := m.States[name]; s != nil && s.Implicit() { // Implicit states are not drawn.
			continue
		}
		d.runs[name] = append(d.runs[name], r)
	}

	const headerHeight = 44
	const minWidth = 420
	width := max(d.width, minWidth)
	fmt.Fprintf(&d.out, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %.0f %.0f" width="%.0f" height="%.0f" role="img" aria-label=%s>`,
		width, d.height+headerHeight, width, d.height+headerHeight, quote("state machine "+m.Name))
	d.out.WriteString("\n<style>" + style + "</style>\n<defs>")
	d.out.WriteString(`<marker id="a" viewBox="0 0 10 10" refX="9" refY="5" markerWidth="7" markerHeight="7" orient="auto"><path d="M0 0L10 5L0 10z" fill="#7b8794"/></marker>`)
	fmt.Fprintf(&d.out, "</defs>\n<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n")
	d.drawHeader(m, p)

	fmt.Fprintf(&d.out, "<g transform=\"translate(0 %d)\">\n", headerHeight)
	backEdges := 0
	for _, e := range d.edges {
		if e.isBack {
			backEdges++
		}
		d.drawEdge(e, backEdges)
	}
	for _, n := range d.nodes {
		d.drawNode(n)
	}
	for _, e := range d.edges {
		d.drawLabel(e)
	}
	d.out.WriteString("</g>\n</svg>\n")
	return []byte(d.out.String())
}

// drawing holds an SVG image while it is being written.
type drawing struct {
	*layout
	out strings.Builder
	// runs holds the saga's rows, by the name of their state.
	runs map[string][]*machine.Row
	// hasProgress is set if the image shows the progress of a saga, and not only the definition.
	hasProgress bool
}

func quote(s string) string { return `"` + html.EscapeString(s) + `"` }

// drawHeader draws the name of the state machine and, below it, the id and the statuses of the saga.
func (d *drawing) drawHeader(m *statelang.Machine, p Progress) {
	title := m.Name
	if m.Version != "" {
		title += " " + m.Version
	}
	fmt.Fprintf(&d.out, `<text class="title" x="%d" y="26">%s</text>`, margin, html.EscapeString(title))
	if d.hasProgress {
		line := p.ID + "  " + string(p.Status)
		if p.Compensation != "" {
			line += ", compensation " + string(p.Compensation)
		}
		fmt.Fprintf(&d.out, `<text class="small left" x="%d" y="44">%s</text>`, margin, html.EscapeString(strings.TrimSpace(line)))
	}
	d.out.WriteByte('\n')
}

// shortClassNames returns a comma-separated list of class names without their packages.
func shortClassNames(classes []string) string {
	names := make([]string, len(classes))
	for i, c := range classes {
		names[i] = c[strings.LastIndexByte(c, '.')+1:]
	}
	return strings.Join(names, ", ")
}

// drawNode draws the start dot, or the box of a state in the shape for its type.
func (d *drawing) drawNode(n *node) {
	if n.isStart {
		fmt.Fprintf(&d.out, "<circle cx=\"%.1f\" cy=\"%.1f\" r=\"7\" fill=\"#1f2933\"/>\n", n.x, n.y)
		return
	}
	s := n.state
	class := "box"
	note := subtitle(s)
	if s.ForCompensation {
		class += " undo"
	}
	if runs := d.runs[s.Name]; len(runs) > 0 {
		class += " " + worstStatus(runs)
		note = summarizeRuns(runs)
	} else if d.hasProgress && s.IsTask() && s.Type != statelang.ScriptTask {
		class += " never" // The task has not run.
	}
	fmt.Fprintf(&d.out, `<g><title>%s</title>`, html.EscapeString(tooltip(s, d.runs[s.Name])))
	switch s.Type {
	case statelang.Choice: // a diamond
		fmt.Fprintf(&d.out, `<path class=%s d="M%.1f %.1fL%.1f %.1fL%.1f %.1fL%.1f %.1fz"/>`, quote(class),
			n.x, n.y-n.h/2, n.x+n.w/2, n.y, n.x, n.y+n.h/2, n.x-n.w/2, n.y)
	case statelang.Succeed, statelang.Fail: // a box with round ends
		fmt.Fprintf(&d.out, `<rect class=%s x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="%.1f"/>`, quote(class), n.x-n.w/2, n.y-n.h/2, n.w, n.h, n.h/2)
	case statelang.SubStateMachine: // a box with double lines at its sides
		fmt.Fprintf(&d.out, `<rect class=%s x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`, quote(class), n.x-n.w/2, n.y-n.h/2, n.w, n.h)
		fmt.Fprintf(&d.out, `<path class="edge" d="M%.1f %.1fv%.1fM%.1f %.1fv%.1f"/>`, n.x-n.w/2+7, n.y-n.h/2, n.h, n.x+n.w/2-7, n.y-n.h/2, n.h)
	case statelang.CompensationTrigger: // a hexagon
		fmt.Fprintf(&d.out, `<path class=%s d="M%.1f %.1fh%.1fl14 %.1fl-14 %.1fh-%.1fl-14 -%.1fz"/>`, quote(class),
			n.x-n.w/2+14, n.y-n.h/2, n.w-28, n.h/2, n.h/2, n.w-28, n.h/2)
	default: // a box with rounded corners
		fmt.Fprintf(&d.out, `<rect class=%s x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="7"/>`, quote(class), n.x-n.w/2, n.y-n.h/2, n.w, n.h)
	}
	if note == "" {
		fmt.Fprintf(&d.out, `<text x="%.1f" y="%.1f">%s</text>`, n.x, n.y+4.5, html.EscapeString(clip.EllipsisRunes(s.Name, 24)))
	} else {
		fmt.Fprintf(&d.out, `<text x="%.1f" y="%.1f">%s</text>`, n.x, n.y-3, html.EscapeString(clip.EllipsisRunes(s.Name, 24)))
		fmt.Fprintf(&d.out, `<text class="small" x="%.1f" y="%.1f">%s</text>`, n.x, n.y+13, html.EscapeString(clip.EllipsisRunes(note, 28)))
	}
	d.out.WriteString("</g>\n")
}

// subtitle returns the second line of text in a state's box, such as the service that the state calls.
func subtitle(s *statelang.State) string {
	switch s.Type {
	case statelang.ServiceTask:
		text := s.ServiceName + "." + s.ServiceMethod
		if s.ServiceType != "" && s.ServiceType != "SpringBean" {
			text = s.ServiceMethod
		}
		if s.Loop != nil {
			text += " each"
		}
		return text
	case statelang.ScriptTask:
		return s.ScriptType
	case statelang.SubStateMachine:
		return s.StateMachineName
	case statelang.Fail:
		return s.ErrorCode
	case statelang.CompensationTrigger:
		if s.Name != s.Type {
			return "compensates"
		}
	case statelang.CompensateSubMachine:
		return "compensates the machine"
	}
	return ""
}

func tooltip(s *statelang.State, runs []*machine.Row) string {
	text := s.Name + " (" + s.Type + ")"
	if s.Comment != "" && s.Comment != s.Name {
		text += "\n" + s.Comment
	}
	for _, r := range runs {
		text += "\n" + r.ID + " " + r.Name + " " + string(r.Status)
		if r.Failure != nil {
			text += " " + r.Failure.Error()
		}
	}
	return text
}

// worstStatus returns the status that determines a state's colour: the most severe status among its runs. Runs that were
// repeated later are ignored.
func worstStatus(runs []*machine.Row) string {
	found := map[machine.Status]bool{}
	for _, r := range runs {
		if !r.Superseded {
			found[r.Status] = true
		}
	}
	for _, s := range []machine.Status{machine.Running, machine.Unknown, machine.Failed, machine.Skipped} {
		if found[s] {
			return string(s)
		}
	}
	return string(machine.Succeeded)
}

// summarizeRuns summarizes the runs of a state, as in "SU ×2, undone SU". The summary replaces the text from subtitle.
func summarizeRuns(runs []*machine.Row) string {
	text := worstStatus(runs)
	if len(runs) > 1 {
		text += " ×" + strconv.Itoa(len(runs))
	}
	last := runs[len(runs)-1]
	if last.Compensation != "" {
		text += ", undone " + string(last.Compensation)
	}
	if last.Failure != nil && last.Status != machine.Succeeded {
		text += " " + shortClassNames([]string{last.Failure.Class})
	}
	return text
}

// drawEdge draws an edge. backEdges is the number of back edges so far, which gives each back edge a separate lane at
// the right side.
func (d *drawing) drawEdge(e *edge, backEdges int) {
	class := "edge"
	switch e.kind {
	case "catch":
		class += " catch"
	case "undo":
		class += " dashed"
	}
	d.out.WriteString(`<path class=` + quote(class) + ` marker-end="url(#a)" d="`)
	switch {
	case e.kind == "undo" && e.from.layer == e.to.layer:
		// Draw a horizontal line between the sides of the two boxes that face each other.
		side := 1.0
		if e.to.x < e.from.x {
			side = -1
		}
		fmt.Fprintf(&d.out, "M%.1f %.1fL%.1f %.1f", e.from.x+side*e.from.w/2, e.from.y, e.to.x-side*e.to.w/2, e.to.y)
	case e.isBack:
		// Leave the box at the bottom, pass all boxes on the right, and enter the target from above.
		x := d.width - float64(backEdges)*backLaneWidth
		above := e.to.y - e.to.h/2 - 24
		fmt.Fprintf(&d.out, "M%.1f %.1fv20H%.1fV%.1fH%.1fV%.1f", e.from.x+24, e.from.y+outlineOffset(e.from), x, above, e.to.x+24, e.to.y-outlineOffset(e.to))
	default:
		// Draw a curve from the bottom of the box, through each bend, to the top of the target.
		x, y := e.from.x, e.from.y+e.from.h/2
		fmt.Fprintf(&d.out, "M%.1f %.1f", x, y)
		for _, next := range append(slices.Clone(e.bends), e.to) {
			nextX, nextY := next.x, next.y-next.h/2
			middleY := (y + nextY) / 2
			fmt.Fprintf(&d.out, "C%.1f %.1f %.1f %.1f %.1f %.1f", x, middleY, nextX, middleY, nextX, nextY)
			x, y = nextX, nextY
		}
	}
	d.out.WriteString("\"/>\n")
}

// outlineOffset returns the vertical distance from a box's centre to its outline, at the point 24 pixels to the right where
// back edges attach.
func outlineOffset(n *node) float64 {
	if n.state != nil && n.state.Type == statelang.Choice {
		return n.h / 2 * (1 - 24/(n.w/2))
	}
	return n.h / 2
}

// drawLabel draws the condition or exception names of an edge near the start of the edge.
func (d *drawing) drawLabel(e *edge) {
	if e.label == "" {
		return
	}
	to := e.to
	if e.isBack { // Use an imaginary target, so that the label lies just below the box, halfway across the image.
		to = &node{x: d.width - e.from.x, y: e.from.y + e.from.h/2 + 40}
	}
	if len(e.bends) > 0 {
		to = e.bends[0]
	}
	text := clip.EllipsisRunes(e.label, 26)
	x := e.from.x + (to.x-e.from.x)*0.5
	y := (e.from.y+e.from.h/2)*0.5 + (to.y-to.h/2)*0.5
	const charWidth, padding = 5.9, 6 // estimates, in pixels
	w := float64(utf8.RuneCountInString(text))*charWidth + padding
	fmt.Fprintf(&d.out, `<g><title>%s</title><rect class="label" x="%.1f" y="%.1f" width="%.1f" height="15"/><text class="small" x="%.1f" y="%.1f">%s</text></g>`,
		html.EscapeString(e.label), x-w/2, y-9, w, x, y+2, html.EscapeString(text))
	d.out.WriteByte('\n')
}

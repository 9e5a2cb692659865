package doctor

import (
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// checkHazards reports each kind: as a problem while it is active, and otherwise as a note.
func (d *doctor) checkHazards(all []operator.Hazards) {
	for _, h := range all {
		d.findings = append(d.findings, Finding{
			Check: "hazard " + h.Kind, OK: !h.Active, Remedy: h.Remedy, Examples: h.Examples,
			Found: fmt.Sprintf("reports: %d since %s", h.Count, h.Since.Format(time.RFC3339)),
		})
	}
}

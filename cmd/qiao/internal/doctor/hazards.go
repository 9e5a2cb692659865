package doctor

import (
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// AllHazards stands for every kind in Config.IgnoreHazards.
const AllHazards = "all"

// checkHazards adds a finding for each kind of hazard. A hazard is a reported sign that a transaction may not be
// atomic, such as a write after the commit. The finding is a problem if the hazard is active and not ignored, and
// otherwise a note.
func (d *doctor) checkHazards(all []operator.Hazards) {
	for _, h := range all {
		ignored := slices.Contains(d.IgnoreHazards, h.Kind) || slices.Contains(d.IgnoreHazards, AllHazards)
		d.findings = append(d.findings, Finding{
			Check: "hazard " + h.Kind, OK: !h.Active || ignored, Remedy: h.Remedy, Examples: h.Examples,
			Found: fmt.Sprintf("reports: %d since %s", h.Count, h.Since.Format(time.RFC3339)),
		})
	}
}

package doctor

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// checkPresets adds a note about connected services that run without a preset, the SDK's set of safe defaults. Java
// clients and older SDKs do not report their preset, so they get no advice.
func (d *doctor) checkPresets(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, overviewTimeout)
	defer cancel()
	services, err := d.Client.Services(ctx)
	if err != nil {
		d.note("presets", "unknown, because the services cannot be listed: "+err.Error(), "see the log of the server")
		return
	}
	var names []string
	for _, s := range services.Items {
		if s.Preset == ext.NoPreset {
			names = append(names, cmp.Or(s.Application, s.Address))
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	d.note("presets", "these Go services have no preset, so the safe defaults are off: "+strings.Join(slices.Compact(names), ", "),
		"set Preset: 2 in their client.Config; docs/guarantees.md#safeguards says what it prevents, and what their code must do")
}

package doctor

import (
	"cmp"
	"context"
	"slices"
	"strings"
)

// checkSafeguards adds a note about connected Go services of the previous release that lack safeguards.
func (d *doctor) checkSafeguards(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, overviewTimeout)
	defer cancel()
	services, err := d.Client.Services(ctx)
	if err != nil {
		d.note("safeguards", "unknown, because the services cannot be listed: "+err.Error(), "see the log of the server")
		return
	}
	var names []string
	for _, s := range services.Items {
		if s.LacksSafeguards {
			names = append(names, cmp.Or(s.Application, s.Address))
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	d.note("safeguards", "these Go services lack safeguards, so they can commit wrong results: "+strings.Join(slices.Compact(names), ", "),
		"build them with this release of Qiao, which turns all safeguards on (docs/upgrading.md)")
}

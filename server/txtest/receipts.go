package txtest

import (
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
)

// unverifiedCall is a call to another service that succeeded without a receipt. A
// receipt is a header that lists the work done for a request. Qiao's middleware adds
// it to each reply, so the called service probably lacks the middleware.
type unverifiedCall struct {
	name string
	// failsTest is true if the process had a client whose preset, its set of safety
	// checks, makes a missing receipt fail the test.
	failsTest bool
}

// noteNoReceipt records a call of the current run that has succeeded without a receipt.
func (in *injector) noteNoReceipt(name string) {
	c := unverifiedCall{name, preset.OfProcess().Has(preset.TestedReceipts)}
	in.update(func(o *observed) { o.unverified = append(o.unverified, c) })
}

// checkReceipts reports each route that replied without a receipt in any run. Unlike the comparison of tables, it finds
// a forgotten middleware even if the called service's database is not in Flow.Databases.
func (k *check) checkReceipts() {
	k.t.Helper()
	const advice = "the called service may lack Qiao's middleware. Its writes then survive a rollback, even if its handler " +
		"uses Run or AllowLocal.\nAdd the middleware. Call a third party with the context of tm.Suspend. " +
		"For a mock or a Java service, list the call in Flow.Skip."
	type routeKey struct {
		route   string
		skipped bool
	}
	var routes hazard.Routes
	reported := map[routeKey]bool{}
	for _, c := range k.unverified {
		description := "no receipt from " + c.name
		key := routeKey{routes.Of(c.name), k.inSkip(description)}
		switch {
		case reported[key], k.skips(description):
			// Nothing is left to report.
		case c.failsTest:
			k.t.Errorf("txtest: %s: %s", description, advice)
		default:
			k.t.Logf("txtest: %s: %s\nWith preset 2, this fails the test.", description, advice)
		}
		reported[key] = true
	}
}

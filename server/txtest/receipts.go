package txtest

import "github.com/qiao-tx/qiao/internal/hazard"

// noteNoReceipt records a call of the current run that has succeeded without a receipt. A receipt is a header that lists
// the work done for a request. Qiao's middleware adds it to each reply, so the called service probably lacks the middleware.
func (in *injector) noteNoReceipt(name string) {
	in.update(func(o *observed) { o.unverified = append(o.unverified, name) })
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
	for _, name := range k.unverified {
		description := "no receipt from " + name
		key := routeKey{routes.Of(name), k.inSkip(description)}
		if !reported[key] && !k.skips(description) {
			k.t.Errorf("txtest: %s: %s", description, advice)
		}
		reported[key] = true
	}
}

package txtest

import "slices"

// noteLostLoad records a query of the current run that lacked its transaction's context.
func (in *injector) noteLostLoad(query string) {
	in.update(func(o *observed) { o.lostLoads = append(o.lostLoads, query) })
}

// checkLoads reports the queries that noteLostLoad has recorded in the clean run. The comparison of tables cannot find
// them, because an update is lost only beside a second caller.
func (k *check) checkLoads() {
	k.t.Helper()
	slices.Sort(k.clean.lostLoads)
	for _, query := range slices.Compact(k.clean.lostLoads) {
		description := "load without context: " + query
		if !k.skips(description) {
			k.t.Errorf("txtest: %s: the transaction then overwrites a column of this query, so it can lose an update.\n"+
				"Pass the transaction's context (in GORM, with WithContext). If no write depends on the query, use AllowDirty.", description)
		}
	}
}

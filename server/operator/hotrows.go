package operator

import (
	"cmp"
	"slices"
)

// A hot row is a row whose global lock many transactions want at the same time, such
// as the stock of a best seller. The server reports such rows with hints for
// reducing the waits. A counter is a column that is only added to or subtracted
// from. If the services declare it in the SDK's Config.Counters, their transactions
// can share the row's lock.

// HotRow describes a row that has had lock conflicts in the last one to two minutes.
type HotRow struct {
	Resource string `json:"resource"`
	Table    string `json:"table"`
	Key      string `json:"key"`
	// Conflicts counts the requests that waited or were refused. It is a lower bound.
	Conflicts int64 `json:"conflicts"`
	// WaitedMillis is the total time that those requests waited at the coordinator.
	WaitedMillis int64 `json:"waitedMillis"`
	// Counters suggests a value, such as "stock.n", that the waiting services could add to Config.Counters. Their
	// transactions would then share the row's lock.
	Counters string `json:"counters,omitempty"`
	// CounterCondition states when it is safe to declare the Counters. Qiao cannot check this condition.
	CounterCondition string `json:"counterCondition,omitempty"`
	// HeldByRead means that a query has locked the row, for example with datasource.LockReads.
	HeldByRead bool `json:"heldByRead,omitempty"`
}

// maxHotRows is the maximum number of rows that Hottest returns.
const maxHotRows = 10

// Hottest merges the entries that describe the same row, and returns the rows with the most conflicts, in descending
// order.
func Hottest(rows []HotRow) (merged []HotRow) {
	index := make(map[[3]string]int)
	for _, row := range rows {
		rowID := [3]string{row.Resource, row.Table, row.Key}
		if i, known := index[rowID]; known {
			merged[i].Conflicts += row.Conflicts
			merged[i].WaitedMillis += row.WaitedMillis
			merged[i].HeldByRead = merged[i].HeldByRead || row.HeldByRead
			merged[i].Counters = cmp.Or(merged[i].Counters, row.Counters)
			merged[i].CounterCondition = cmp.Or(merged[i].CounterCondition, row.CounterCondition)
		} else {
			index[rowID] = len(merged)
			merged = append(merged, row)
		}
	}
	slices.SortFunc(merged, func(a, b HotRow) int {
		return cmp.Or(cmp.Compare(b.Conflicts, a.Conflicts),
			cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Table, b.Table), cmp.Compare(a.Key, b.Key))
	})
	return merged[:min(len(merged), maxHotRows)]
}

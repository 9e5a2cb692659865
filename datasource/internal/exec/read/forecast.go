package read

// Forecast spares a query of busy rows its first run, which would only show that it needs a rewrite. The zero value expects
// nothing.
type Forecast struct {
	Expected Outcome
	// misses counts the executions since the last rewrite.
	misses uint8
}

// maxMisses ends a forecast. A needless rewrite costs far less than a second run.
const maxMisses = 4

// Changes summarizes the undecided changes that an execution has found in its tables.
type Changes uint8

const (
	NoWriters Changes = iota
	NoneTakenBack
	TakenBack
)

// After returns the forecast after an execution that has succeeded with the history h.
func (f Forecast) After(h History, found Changes) Forecast {
	met := (h.Met | h.Expected) & (Undecided | Busy | Long)
	switch {
	case found == TakenBack && met&(Undecided|Long) != 0:
		return Forecast{Expected: met}
	case found == NoWriters || f.Expected == 0 || f.misses+1 == maxMisses:
		return Forecast{}
	}
	return Forecast{f.Expected, f.misses + 1}
}

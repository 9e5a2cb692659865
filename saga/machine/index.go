package machine

// rowIndex finds the rows of a saga without a scan, so that a step costs the same
// however many came before it. Each row records one run, that is, one execution of a
// state. A compensation is a run that undoes another run.
type rowIndex struct {
	byID map[string]*Row
	// lastByName holds the latest run with each name, not counting compensations.
	lastByName map[string]*Row
	// compensations maps the id of a run to its compensations, in the order of their start.
	compensations map[string][]*Row
	// rowsWithID is the number of rows that were added to byID, and rowsSeen the number that were added to the other
	// maps. They can differ because a new row gets its id only after its step was returned.
	rowsWithID, rowsSeen int
}

// currentIndex returns the index, brought up to date with Rows.
func (x *Execution) currentIndex() *rowIndex {
	if x.index == nil {
		x.index = &rowIndex{byID: map[string]*Row{}, lastByName: map[string]*Row{}, compensations: map[string][]*Row{}}
	}
	index := x.index
	for _, r := range x.Rows[index.rowsWithID:] {
		if r.ID == "" {
			break
		}
		index.byID[r.ID] = r
		index.rowsWithID++
	}
	for _, r := range x.Rows[index.rowsSeen:] {
		if r.IsCompensation() {
			index.compensations[r.CompensatedFor] = append(index.compensations[r.CompensatedFor], r)
		} else {
			index.lastByName[r.Name] = r
		}
	}
	index.rowsSeen = len(x.Rows)
	return index
}

// Row returns the row with an id, or nil.
func (x *Execution) Row(id string) *Row {
	index := x.currentIndex()
	if r := index.byID[id]; r != nil {
		return r
	}
	// byID ends at the first row that has no id yet. Later rows, such as retries,
	// may already have ids.
	for _, r := range x.Rows[index.rowsWithID:] {
		if r.ID == id {
			return r
		}
	}
	return nil
}

func (x *Execution) lastRunNamed(name string) *Row { return x.currentIndex().lastByName[name] }

func (x *Execution) compensationsOf(id string) []*Row { return x.currentIndex().compensations[id] }

// lastCompensationOf returns the latest compensation of the run with the given id, or nil.
func (x *Execution) lastCompensationOf(id string) *Row {
	if all := x.compensationsOf(id); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

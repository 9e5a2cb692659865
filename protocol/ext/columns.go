package ext

import (
	"slices"
	"strings"
)

// ChangedColumns describes how a branch has changed one table without deleting rows. It is stored in the branch's
// application data, as in "qiao-columns":"stock:n,updated_at,;orders:+;". A table without an entry may have changed in
// any way.
type ChangedColumns struct {
	// Table is as in a lock key.
	Table string
	// Updated lists the columns whose values have changed in existing rows.
	Updated []string
	// Inserts is true if rows were inserted.
	Inserts bool
	// Inserted describes the inserted rows of a branch that has updated none. Otherwise it is the zero value.
	Inserted ValueFilter
}

const (
	columnsMember = `"qiao-columns":"`
	insertsMark   = "+"
	// maxColumnsBytes keeps the application data within the 2,000 characters of Seata's tables.
	maxColumnsBytes = 600
)

// WithChangedColumns adds the changes to the application data of an AT branch. It leaves out a table whose entry would
// need escaping, or does not fit.
func WithChangedColumns(applicationData string, changes []ChangedColumns) string {
	member := append(make([]byte, 0, 128), columnsMember...)
	for _, c := range changes {
		entry := append(append(member, c.Table...), ':')
		for _, name := range c.Updated {
			entry = append(append(entry, name...), ',')
		}
		if c.Inserts {
			entry = c.Inserted.appendText(append(entry, insertsMark...))
		}
		if len(entry) <= maxColumnsBytes && !needsEscaping(c.Table) && !slices.ContainsFunc(c.Updated, needsEscaping) {
			member = append(entry, ';')
		}
	}
	if len(member) == len(columnsMember) {
		return applicationData
	}
	return BranchFlag(append(member, '"')).AddTo(applicationData)
}

func needsEscaping(name string) bool {
	return name == "" || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\:;,+`, r) })
}

// ChangedColumnsOf returns a table's entry in the application data of an AT branch. known is false if there is none.
func ChangedColumnsOf(applicationData, table string) (c ChangedColumns, known bool) {
	_, member, _ := strings.Cut(applicationData, columnsMember)
	member, _, _ = strings.Cut(member, `"`)
	for entry := range strings.SplitSeq(member, ";") {
		name, columns, found := strings.Cut(entry, ":")
		if found && name == table {
			columns, filter, inserts := strings.Cut(columns, insertsMark)
			updated := strings.FieldsFunc(columns, func(r rune) bool { return r == ',' })
			return ChangedColumns{table, updated, inserts, parseValueFilter(filter)}, true
		}
	}
	return ChangedColumns{}, false
}

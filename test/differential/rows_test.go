package differential

import (
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Generated keys differ between the subject and the twin, because they are random, or because a refused statement has
// used some of them. They are recognized by their size or their prefix.
const (
	firstGenerated = 7_000_000
	generated      = "generated-"
)

type (
	row      []string
	rowSet   []row             // sorted
	snapshot map[string]rowSet // by table
)

func cells(values []any) row {
	r := make(row, len(values))
	for i, value := range values {
		switch v := value.(type) {
		case string:
			r[i] = strconv.Quote(v)
		case []byte:
			r[i] = strconv.Quote(string(v))
		default:
			r[i] = fmt.Sprint(v)
		}
	}
	return r
}

func readRows(rows *sql.Rows) (columns []string, set rowSet, err error) {
	defer rows.Close()
	columns, err = rows.Columns()
	if err != nil {
		return nil, nil, err
	}
	values := make([]any, len(columns))
	targets := make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, nil, err
		}
		set = append(set, cells(values))
	}
	slices.SortFunc(set, slices.Compare)
	return columns, set, rows.Err()
}

func mask(cell string) string {
	if n, _ := strconv.Atoi(cell); n/firstGenerated == 1 || strings.HasPrefix(cell, `"`+generated) {
		return generated
	}
	return cell
}

// masked hides generated keys, which are always in the first column.
func (s rowSet) masked() rowSet {
	masked := make(rowSet, len(s))
	for i, r := range s {
		masked[i] = append(row{mask(r[0])}, r[1:]...)
	}
	slices.SortFunc(masked, func(a, b row) int { // the same order in both of MySQL's protocols
		return strings.Compare(asText.Replace(fmt.Sprint(a)), asText.Replace(fmt.Sprint(b)))
	})
	return masked
}

func (s rowSet) equal(other rowSet) bool { return slices.EqualFunc(s, other, slices.Equal) }

func (s snapshot) masked() snapshot {
	masked := snapshot{}
	for name, rows := range s {
		masked[name] = rows.masked()
	}
	return masked
}

func (s snapshot) equal(other snapshot) bool { return maps.EqualFunc(s, other, rowSet.equal) }

// without returns the rows that other lacks.
func (s snapshot) without(other snapshot) snapshot {
	rest := snapshot{}
	for name, rows := range s {
		rows = slices.Clone(rows)
		for _, r := range other[name] {
			if i, found := slices.BinarySearchFunc(rows, r, slices.Compare); found {
				rows = slices.Delete(rows, i, i+1)
			}
		}
		rest[name] = rows
	}
	return rest
}

func (s snapshot) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		for _, r := range s[name] {
			fmt.Fprintf(&b, "  %s (%s)\n", name, list(r))
		}
	}
	return b.String()
}

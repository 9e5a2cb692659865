package image

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// maxStoryColumns limits the columns that Story shows for a changed row. maxDeletedRowColumns is the higher limit
	// for a deleted row, which an operator has to insert again. maxStoryBytes limits the whole output; the last line
	// may exceed it.
	maxStoryColumns      = 8
	maxDeletedRowColumns = 50
	maxStoryBytes        = 6000
)

// Story describes, for an operator, the rows that another writer changed after a transaction. It returns one line for
// each row, up to a size limit. A line has the row's values before the transaction, after it, and as they are found in
// the database.
func Story(t *schema.Table, before, after, found Image) ([]string, error) {
	// Index each of the three images by key, and remember the order in which the keys first appear.
	var images [3]map[string]Row
	keyNames := make(map[string]string)
	var order []string
	for i, img := range []Image{before, after, found} {
		images[i] = make(map[string]Row, len(img.Rows))
		for _, row := range img.Rows {
			key, err := row.Key(t)
			if err != nil {
				return nil, err
			}
			id := mapKey(t, key)
			if _, known := keyNames[id]; !known {
				keyNames[id] = formatKey(key)
				order = append(order, id)
			}
			images[i][id] = row
		}
	}

	var lines []string
	size := 0
	for _, id := range order {
		beforeRow := images[0][id]
		afterRow := images[1][id]
		currentRow := images[2][id]
		if sameRow(t, afterRow, currentRow) {
			continue
		}
		if size > maxStoryBytes {
			return append(lines, "… and further rows"), nil
		}
		lines = append(lines, fmt.Sprintf("table %s, row %s: %s", t.FullName(), keyNames[id], formatRowDiff(t, beforeRow, afterRow, currentRow)))
		size += len(lines[len(lines)-1])
	}
	return lines, nil
}

// sameRow reports whether a row still is as the after image shows it. A nil row means that the row does not exist.
func sameRow(t *schema.Table, after, current Row) bool {
	if after == nil || current == nil {
		return after == nil && current == nil
	}
	return diffRow(t, after, current, equalInColumn) == nil
}

// formatRowDiff formats the columns that differ between a row's after image and the current row. before is the row in
// the before image.
func formatRowDiff(t *schema.Table, before, after, current Row) string {
	if after == nil || current == nil {
		// The row was inserted or deleted by one of the two writers. The after row
		// is printed in full, because an operator may have to insert it again.
		return fmt.Sprintf("before %s, after %s, found %s", rowPresence(before), rowPresence(after)+formatRow(after), rowPresence(current))
	}
	var columns []string
	for _, f := range after {
		now, _ := current.Field(f.Name)
		c, _ := t.Column(f.Name)
		if equalInColumn(c, f.Value, now.Value) {
			continue
		}
		if len(columns) == maxStoryColumns {
			columns = append(columns, "…")
			break
		}
		beforeText := formatValue(f.Value) // The before image lacks the columns that the transaction did not change; see Narrow.
		if old, inBefore := before.Field(f.Name); inBefore {
			beforeText = formatValue(old.Value)
		} else if before == nil {
			beforeText = "no row"
		}
		columns = append(columns, fmt.Sprintf("%s before %s, after %s, found %s", f.Name, beforeText, formatValue(f.Value), formatValue(now.Value)))
	}
	return strings.Join(columns, "; ")
}

func rowPresence(r Row) string {
	if r == nil {
		return "no row"
	}
	return "a row"
}

// formatRow formats the columns of a row, in parentheses. It returns "" for a nil row.
func formatRow(r Row) string {
	var columns []string
	for _, f := range r {
		if len(columns) == maxDeletedRowColumns {
			columns = append(columns, "…")
			break
		}
		columns = append(columns, f.Name+" "+formatValue(f.Value))
	}
	if columns == nil {
		return ""
	}
	return " (" + strings.Join(columns, ", ") + ")"
}

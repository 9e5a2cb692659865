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
	maxStoryColumns = 8
	maxGoneColumns  = 50
	maxStory        = 6000
)

// Story describes, for an operator, the rows that another writer changed after a transaction. It returns one line for
// each row, up to a size limit. A line has the row's values before the transaction, after it, and as they are found in
// the database.
func Story(t *schema.Table, before, after, found Image) ([]string, error) {
	// Index each of the three images by key, and remember the order in which the keys first appear.
	var images [3]map[string]Row
	names := make(map[string]string)
	var order []string
	for i, img := range []Image{before, after, found} {
		images[i] = make(map[string]Row, len(img.Rows))
		for _, row := range img.Rows {
			key, err := row.Key(t)
			if err != nil {
				return nil, err
			}
			id := identity(key)
			if _, known := names[id]; !known {
				names[id] = keyName(key)
				order = append(order, id)
			}
			images[i][id] = row
		}
	}

	var lines []string
	size := 0
	for _, id := range order {
		was := images[0][id]
		left := images[1][id]
		is := images[2][id]
		if sameRow(t, left, is) {
			continue
		}
		if size > maxStory {
			return append(lines, "… and further rows"), nil
		}
		lines = append(lines, fmt.Sprintf("table %s, row %s: %s", t.FullName(), names[id], tellRow(t, was, left, is)))
		size += len(lines[len(lines)-1])
	}
	return lines, nil
}

// sameRow reports whether a row still is as the after image shows it. A nil row means that the row does not exist.
func sameRow(t *schema.Table, left, is Row) bool {
	if left == nil || is == nil {
		return left == nil && is == nil
	}
	return diffRow(t, left, is, equalIn) == nil
}

// formatRowDiff formats the columns that differ between a row's after image and the current row. before is the row in
// the before image.
func tellRow(t *schema.Table, was, left, is Row) string {
	if left == nil || is == nil {
		return fmt.Sprintf("before %s, after %s, found %s", thereOr(was), thereOr(left)+values(left), thereOr(is))
	}
	var columns []string
	for _, f := range left {
		now, _ := is.Field(f.Name)
		c, _ := t.Column(f.Name)
		if equalIn(c, f.Value, now.Value) {
			continue
		}
		if len(columns) == maxStoryColumns {
			columns = append(columns, "…")
			break
		}
		first := show(f.Value) // The before image lacks the columns that the transaction did not change; see Narrow.
		if old, there := was.Field(f.Name); there {
			first = show(old.Value)
		} else if was == nil {
			first = "no row"
		}
		columns = append(columns, fmt.Sprintf("%s before %s, after %s, found %s", f.Name, first, show(f.Value), show(now.Value)))
	}
	return strings.Join(columns, "; ")
}

func thereOr(r Row) string {
	if r == nil {
		return "no row"
	}
	return "a row"
}

// values formats the columns of a row, in parentheses. It returns "" for a nil row.
func values(r Row) string {
	var columns []string
	for _, f := range r {
		if len(columns) == maxGoneColumns {
			columns = append(columns, "…")
			break
		}
		columns = append(columns, f.Name+" "+show(f.Value))
	}
	if columns == nil {
		return ""
	}
	return " (" + strings.Join(columns, ", ") + ")"
}

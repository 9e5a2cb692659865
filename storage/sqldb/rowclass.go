package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// keyComparison describes how the database compares values of lock_table.row_key. Depending on the collation, different
// strings such as "a" and "A" may be the same key.
//
// The store must treat such keys as equal in memory too, or a lock could be lost. The price is a false conflict between
// two transactions whose rows really differ.
type keyComparison struct {
	// collation is the column's collation, or "" if different strings are always different keys.
	collation string
	// ignoresTrailingSpaces is true if "a" and "a " are the same key.
	ignoresTrailingSpaces bool
	// foldsCharacters is true if strings can be equal for reasons other than trailing spaces, as 'A' and 'a' can.
	foldsCharacters bool
	// characters is the length of the column, or 0 if it has no limit.
	characters int64
}

// rowKeyComparison asks the database how it compares lock_table.row_key.
func (w widths) rowKeyComparison(ctx context.Context, q querier, d *dialect) (keyComparison, error) {
	column := w["lock_table.row_key"]
	if column.collation == "" {
		return keyComparison{characters: column.characters}, nil
	}
	c := keyComparison{collation: column.collation, characters: column.characters, foldsCharacters: !strings.HasSuffix(column.collation, "_bin")}
	st := d.statement("SELECT ").add(c.collated(d, "a")).add("=").add(c.collated(d, "a "))
	err := query(ctx, q, st, func(rows *sql.Rows) error { return rows.Scan(&c.ignoresTrailingSpaces) })
	if err != nil {
		return c, fmt.Errorf("%w: find out how lock_table.row_key is compared: %w", ErrConfig, err)
	}
	return c, nil
}

// collated returns an SQL expression for text in the column's character set and collation.
func (c keyComparison) collated(d *dialect, text string) string {
	charset, _, _ := strings.Cut(c.collation, "_")
	return d.statement("CONVERT(").string(text).add(" USING " + charset + ") COLLATE " + c.collation).text.String()
}

// warning returns advice for the operator if the collation causes false conflicts, and "" otherwise.
func (c keyComparison) warning() string {
	if !c.foldsCharacters {
		return ""
	}
	return fmt.Sprintf("lock_table.row_key has the collation %s, which treats different rows as equal: transactions conflict needlessly, and each "+
		"step costs another statement. When no transaction is open, run: ALTER TABLE lock_table MODIFY row_key VARCHAR(%d) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL",
		c.collation, c.characters)
}

// keyClasses maps each row key to the representative of its equivalence class, which is the set of keys that the database
// treats as equal. In a nil map, each key represents itself.
type keyClasses map[storage.RowKey]storage.RowKey

// representative returns the representative of row.
func (c keyClasses) representative(row storage.RowKey) storage.RowKey {
	if c == nil {
		return row
	}
	return c[row]
}

// maxWeights is the largest number of row keys that weigh sends in one statement.
const maxWeights = 100

// classes groups the given row keys into equivalence classes, whose representatives fit into the column. It sorts rows in
// place, and queries the database only if c.foldsCharacters is set.
func (c keyComparison) classes(ctx context.Context, q querier, d *dialect, rows []storage.RowKey) (keyClasses, error) {
	if !c.foldsCharacters && !c.ignoresTrailingSpaces && !slices.ContainsFunc(rows, c.isOverlong) {
		return nil, nil
	}
	slices.Sort(rows)
	rows = slices.Compact(rows)
	stored := c.fitAll(rows)
	weights, err := c.weighAll(ctx, q, d, stored)
	if err != nil {
		return nil, err
	}

	// The smallest row key with a given weight represents all keys with that weight.
	representatives := make(map[string]storage.RowKey, len(rows))
	all := make(keyClasses, len(rows))
	for i, row := range rows {
		if _, known := representatives[weights[i]]; !known {
			representatives[weights[i]] = stored[i]
		}
		all[row] = representatives[weights[i]]
	}
	return all, nil
}

// weighAll returns a weight for each row key, such that two keys are equal in the database if their weights are equal.
func (c keyComparison) weighAll(ctx context.Context, q querier, d *dialect, rows []storage.RowKey) ([]string, error) {
	weights := make([]string, 0, len(rows))
	if !c.foldsCharacters {
		for _, row := range rows {
			weight := string(row)
			if c.ignoresTrailingSpaces {
				weight = strings.TrimRight(weight, " ")
			}
			weights = append(weights, weight)
		}
		return weights, nil
	}
	for part := range slices.Chunk(rows, maxWeights) {
		partWeights, err := c.weigh(ctx, q, d, part)
		if err != nil {
			return nil, fmt.Errorf("compare the rows: %w", err)
		}
		weights = append(weights, partWeights...)
	}
	return weights, nil
}

// weigh asks the database for the WEIGHT_STRING of each row key. Two keys are equal under the collation if their
// weights are equal.
func (c keyComparison) weigh(ctx context.Context, q querier, d *dialect, rows []storage.RowKey) ([]string, error) {
	length := ""
	if c.ignoresTrailingSpaces {
		length = fmt.Sprintf(" AS CHAR(%d)", c.characters) // pads all keys with spaces to the same length
	}
	st := d.statement("")
	for i, row := range rows {
		if i > 0 {
			st.add(" UNION ALL ")
		}
		st.add("SELECT ").number(int64(i)).add(",HEX(WEIGHT_STRING(" + c.collated(d, string(row)) + length + "))")
	}
	weights := make([]string, len(rows))
	found := 0
	err := query(ctx, q, st, func(r *sql.Rows) error {
		var i int
		var weight string
		if err := r.Scan(&i, &weight); err != nil {
			return err
		}
		weights[i] = weight
		found++
		return nil
	})
	if err != nil {
		return weights, err
	}
	if found != len(rows) {
		return weights, fmt.Errorf("%d of %d rows were compared", found, len(rows))
	}
	return weights, nil
}

// classify prepares a group, the changes that share one SQL transaction, for
// comparing row keys in memory. It computes g.classes for all row keys that concern
// the group: the rows that it wants to lock, the rows that its transactions hold,
// and the rows found in lock_table. It then replaces the keys of g.holders and
// g.wantedRows with their representatives, and sets g.storedHolders.
func (g *group) classify(ctx context.Context, q querier, d *dialect, c keyComparison) error {
	rows := append(g.collectWantedRows(), g.hiddenRows()...)
	rows = slices.AppendSeq(rows, maps.Keys(g.holders))
	rows = slices.AppendSeq(rows, maps.Keys(g.sharedRows))
	// g.untouched counts a transaction's leading branches whose locks the group does
	// not change, and never compares.
	for _, r := range g.before {
		for row := range shared.HeldFrom(&r.State, g.untouched[r.XID], shared.Itself) {
			rows = append(rows, row)
		}
	}
	var err error
	g.classes, err = c.classes(ctx, q, d, rows)
	if err != nil {
		return err
	}
	g.holders = rekey(g.classes, g.holders)
	g.sharedRows = rekey(g.classes, g.sharedRows)
	g.storedHolders = maps.Clone(g.holders)
	wanted := make(map[storage.RowKey]struct{}, len(g.wantedRows))
	for row := range g.wantedRows {
		wanted[g.classes.representative(row)] = struct{}{}
	}
	g.wantedRows = wanted
	return nil
}

// rekey returns holders with each row key replaced by its representative.
func rekey[T any](c keyClasses, holders map[storage.RowKey]T) map[storage.RowKey]T {
	if c == nil {
		return holders
	}
	rekeyed := make(map[storage.RowKey]T, len(holders))
	for row, h := range holders {
		rekeyed[c.representative(row)] = h
	}
	return rekeyed
}

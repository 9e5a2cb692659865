package isolation

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// refusal selects the isolation levels that refuse a race.
type refusal int

const (
	never refusal = iota
	ifRepeatable
	always
)

// race describes two overlapping transactions. The first reads, the other commits, and the first then writes and commits.
// # is the id of a voucher with the lines #1 and #2. An empty other runs the same statements as write.
type race struct {
	name, read, other, write string
	refusal
}

const (
	loadVoucher = "SELECT * FROM voucher WHERE id = #"
	loadLines   = "SELECT * FROM line WHERE parent = #"
	clearLines  = "DELETE FROM line WHERE parent = #"
	addLine     = "INSERT INTO line VALUES (#3, #)"
	addOwnLine  = "INSERT INTO line VALUES (#4, #)"
	getOrCreate = "INSERT INTO voucher (id) VALUES (#) ON DUPLICATE KEY UPDATE id = id RETURNING n"
	// appendTag stands for the database's entry in appendTags.
	appendTag = "APPEND"
)

// appendTags holds ent's assignments for Append.
var appendTags = map[string]string{
	"MariaDB":    "tags = CASE WHEN JSON_TYPE(tags) IS NULL THEN JSON_ARRAY('b') ELSE JSON_ARRAY_APPEND(tags, '$', 'b') END",
	"MySQL":      "tags = CASE WHEN JSON_TYPE(tags) IS NULL THEN JSON_ARRAY('b') ELSE JSON_ARRAY_APPEND(tags, '$', 'b') END",
	"PostgreSQL": `tags = CASE WHEN tags IS NULL THEN '["b"]' ELSE tags || '["b"]' END`,
	"SQLite":     `tags = CASE WHEN JSON_TYPE(tags) IS NULL THEN '["b"]' ELSE JSON_INSERT(tags, '$[#]', 'b') END`,
}

func set(assignments string) string { return "UPDATE voucher SET " + assignments + " WHERE id = #" }

var races = []race{
	{"redeem by the clock", loadVoucher, "", set("used_at = CURRENT_TIMESTAMP"), always},
	{"first login", loadVoucher, "", set("last_login = CURRENT_TIMESTAMP"), always},
	{"watermark", loadVoucher, "", set("last_updated = '2020-01-02 03:04:05'"), always},
	{"save a longer array", loadVoucher, set(`tags = '["a", "b"]'`), set(`tags = '["a", "b", "c"]'`), always},
	{"count by key", "SELECT count(*) FROM voucher WHERE id = # AND state = 0", "", set("state = 1"), always},
	{"count of a brand", "SELECT count(*) FROM line AS brand WHERE id = #3", addLine, "UPDATE line SET parent = 0 WHERE id = #3", always},
	{"count within bounds", "SELECT count(*) FROM voucher WHERE id = # AND n BETWEEN 1 AND 200", set("n = 99"), set("n = 110"), always},
	{"generated column", "SELECT doubled FROM voucher WHERE id = #", "", set("n = 110"), always},
	{"get or create", getOrCreate, "", set("n = 110"), always},
	{"local rollback", "ROLLBACK;" + set("state = 1") + ";" + loadVoucher, "", set("n = 110"), always},
	{"replace lines", loadLines, clearLines + ";" + addLine, clearLines + ";" + addOwnLine, always},
	{"replace tags", loadLines, addLine, addOwnLine + ";" + clearLines + " AND id NOT IN (#1, #2, #4)", always},
	{"detach tags", loadLines, addLine, addOwnLine + ";UPDATE line SET parent = NULL WHERE id NOT IN (#1, #2, #4) AND parent = #", always},
	{"replace no lines", loadLines + "0", "INSERT INTO line VALUES (#3, #0)", clearLines + "0;INSERT INTO line VALUES (#4, #0)", always},

	// Correct programs send these statements too.
	{"redeem by delete", loadVoucher, "", "DELETE FROM voucher WHERE id = #", ifRepeatable},
	{"conditional redeem", loadVoucher, "", set("used_at = CURRENT_TIMESTAMP") + " AND used_at IS NULL", ifRepeatable},
	{"save if different", loadVoucher, "", set("n = 110") + " AND n <> 110", ifRepeatable},
	{"debit with a stamp", loadVoucher, "", set("n = n - 1, last_updated = (CURRENT_TIMESTAMP)"), ifRepeatable},
	{"append", loadVoucher, "", set(appendTag), ifRepeatable},
	{"heartbeat", loadVoucher, "", set("polled_at = CURRENT_TIMESTAMP"), ifRepeatable},
	{"clear a cart", loadLines, addLine, clearLines, ifRepeatable},
	{"check and debit", loadVoucher, "", set("n = n - 80"), ifRepeatable},
	{"write skew", loadVoucher, set("n = 0"), addOwnLine, ifRepeatable},
	{"read skew", loadVoucher, set("n = 0") + ";" + addLine, loadLines, ifRepeatable},
	{"only a read", loadVoucher, set("n = 0"), "SELECT 1", ifRepeatable},
	{"missing row", "SELECT * FROM line WHERE id = #3", addLine, addOwnLine, ifRepeatable},
	{"count of a range", "SELECT count(*) FROM line WHERE parent = #", clearLines, addOwnLine, ifRepeatable},
	{"write that misses", set("n = 0") + " AND state = 1", set("state = 1"), addOwnLine, ifRepeatable},

	{"prune and add", loadLines + " AND id < 0", addLine, clearLines + ";" + addOwnLine, never},
	{"other source", "SELECT doubled FROM voucher WHERE id = #", "", set("state = 1"), never},
	{"other row", loadVoucher, addLine, set("n = 110"), never},
	{"phantom", loadLines, addLine, addOwnLine, never},
	{"replace alone", loadLines + " AND id < 0", set("n = 0"), addLine + ";" + clearLines + ";" + addOwnLine, never},
	{"replace after a page", loadLines + " ORDER BY id LIMIT 1", addLine, clearLines + ";" + addOwnLine, never},
	{"delete by key", loadLines, addLine, "DELETE FROM line WHERE id = #3;" + addOwnLine, never},
	{"local rollback alone", "ROLLBACK;" + set("n = n - 1") + ";" + loadVoucher, addLine, set("n = 110"), never},
}

func (b *bank) createVouchers(t *testing.T) {
	document := "JSON"
	if b.name == "PostgreSQL" {
		document = "JSONB"
	}
	run(t.Context(), t, b.plain, "CREATE TABLE voucher (id INT PRIMARY KEY, n INT, doubled INT GENERATED ALWAYS AS (n * 2) STORED, state INT, "+
		"used_at TIMESTAMP NULL, last_updated TIMESTAMP NULL, last_login TIMESTAMP NULL, polled_at TIMESTAMP NULL, tags "+document+")")
	run(t.Context(), t, b.plain, "CREATE TABLE line (id INT PRIMARY KEY, parent INT)")
}

// runRace returns the result of the first transaction. other runs the statements of the second.
func (b *bank) runRace(t *testing.T, c race, id int, opts tm.Options, style func(string) sale, other func(string) error) error {
	fill := strings.NewReplacer("#", fmt.Sprint(id), appendTag, appendTags[b.name]).Replace
	run(t.Context(), t, b.plain, fill(`INSERT INTO voucher (id, n, state, polled_at, tags) VALUES (#, 100, 0, '2020-01-01 00:00:00', '["a"]')`))
	run(t.Context(), t, b.plain, fill("INSERT INTO line VALUES (#1, #), (#2, #)"))
	if c.other == "" {
		c.other = c.write
	}
	return b.tm.Run(t.Context(), opts, func(ctx context.Context) error {
		if statements, rollsBack := strings.CutPrefix(fill(c.read), "ROLLBACK;"); rollsBack {
			tx, err := b.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			for statement := range strings.SplitSeq(statements, ";") {
				run(ctx, t, tx, statement)
			}
			require.NoError(t, tx.Rollback())
		} else {
			require.NoError(t, style(statements)(ctx, b.db), c.name)
		}
		if err := other(fill(c.other)); err != nil {
			return err
		}
		return style(fill(c.write))(ctx, b.db)
	})
}

func (b *bank) commit(t *testing.T, statements string) {
	require.NoError(t, b.hold(t, strings.Split(statements, ";")...).Commit(t.Context()))
}

func TestEachLevelRefusesItsRaces(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.createVouchers(t)
		w := b.useDefaults(t)
		other := func(statements string) error {
			b.commit(t, statements)
			return nil
		}
		id := 100
		for _, c := range races {
			if c.read == getOrCreate && b.name != "MariaDB" {
				continue
			}
			for _, repeatable := range []bool{false, true} {
				for way, style := range map[string]func(string) sale{"autocommit": inAutocommit, "local transaction": inLocalTx} {
					id++
					err := b.runRace(t, c, id, tm.Options{RepeatableRead: repeatable}, style, other)
					where := fmt.Sprintf("%s, %s, repeatable: %v", c.name, way, repeatable)
					if c.refusal == never || (c.refusal == ifRepeatable && !repeatable) {
						assert.NoError(t, err, where)
					} else if assert.ErrorIs(t, err, tm.ErrLockConflict, where) {
						assert.Regexp(t, fmt.Sprintf(`row (voucher|line):%d.* with \[.*(voucher|line)`, id), err, where)
					}
				}
			}
		}
		assert.Empty(t, w.take())
	})
}

// In the fallback, either the other transaction meets a lock, or the write is refused.
func TestTheFallbackStopsTheSameRaces(t *testing.T) {
	inEachFallback(t, "ordinary", func(t *testing.T, b *bank, mode fallbackMode) {
		b.createVouchers(t)
		b.useFallback(t, mode, datasource.Config{})
		replica := b.fallbackReplica(t, mode)
		for i, c := range races {
			hasNoRowToLock := c.name == "replace no lines" // The manual names this limit.
			changesLockedRow := c.name == "other source"
			if c.refusal == ifRepeatable || hasNoRowToLock || changesLockedRow || (c.read == getOrCreate && b.name != "MariaDB") {
				continue
			}
			if c.refusal == always && c.read == loadLines {
				c.other = loadLines + ";" + c.other
			}
			err := b.runRace(t, c, 100+i, tm.Options{}, inAutocommit, func(statements string) error {
				return b.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return inLocalTx(statements)(ctx, replica) })
			})
			if c.refusal == always {
				assert.ErrorContains(t, err, "global lock conflict", c.name)
			} else {
				assert.NoError(t, err, c.name)
			}
		}
	})
}

func TestARowOfAnotherBranchCanBeSavedAfterASnapshotHasMissedIt(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		snapshot := b.snapshot(ctx, t, true)
		defer snapshot.Rollback()
		run(ctx, t, b.db, insertAccount)
		assert.Empty(t, resultOf(snapshot.QueryContext(ctx, "SELECT n FROM account WHERE id = 6")))
		assert.NoError(t, inLocalTx("UPDATE account SET n = 8 WHERE id = 6")(ctx, b.db))
	})
}

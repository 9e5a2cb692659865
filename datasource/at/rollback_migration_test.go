package at_test

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// migrationCase changes the table acct, migrates it from another connection, and rolls back.
type migrationCase struct {
	// on has the first letters of the dialects for which the case is written, or is empty for all.
	on string
	// setup, migration and repair are statements, separated by "; ". RETYPE and TRIGGER stand for the dialect's form.
	setup, statement, migration string
	// stops, if set, is part of the error with which the rollback fails until repair has run.
	stops, repair string
	// want is the table's final content, if that differs from its initial content.
	want string
}

const (
	updateN    = "UPDATE acct SET n = n + 1 WHERE id = 1"
	updateNote = "UPDATE acct SET note = 'z' WHERE id = 1"
	insertAcct = "INSERT INTO acct VALUES (3, 30, 'c')"
	deleteAcct = "DELETE FROM acct WHERE id = 1"
	createAcct = "CREATE TABLE acct (id INT NOT NULL PRIMARY KEY, n INT NOT NULL, note VARCHAR(20))"

	renameNote  = "ALTER TABLE acct RENAME COLUMN note TO remark"
	renameBack  = "ALTER TABLE acct RENAME COLUMN remark TO note"
	renameKey   = "ALTER TABLE acct RENAME COLUMN id TO nr"
	replaceNote = "ALTER TABLE acct DROP COLUMN note; ALTER TABLE acct ADD COLUMN remark VARCHAR(20)"
	replaceAcct = "ALTER TABLE acct RENAME TO acct_old; " + createAcct
	widenKey    = "ALTER TABLE acct DROP PRIMARY KEY, ADD PRIMARY KEY (id, note)"
	createLine  = "CREATE TABLE acct_line (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES acct (id) ON DELETE CASCADE)"
	lostNote    = "has lost the column note"
)

var migrationCases = map[string]migrationCase{
	"renamed, unchanged":  {statement: updateN, migration: renameNote},
	"renamed, changed":    {statement: updateNote, migration: renameNote},
	"renamed, inserted":   {statement: insertAcct, migration: renameNote},
	"renamed, deleted":    {on: "P", statement: deleteAcct, migration: renameNote},
	"renamed, no proof":   {on: "MS", statement: deleteAcct, migration: renameNote, stops: lostNote, repair: renameBack},
	"renamed key":         {statement: updateN, migration: renameKey},
	"renamed key, insert": {statement: insertAcct, migration: renameKey},
	"names swapped": {on: "P", statement: deleteAcct,
		migration: renameNote + "; ALTER TABLE acct RENAME n TO note; ALTER TABLE acct RENAME remark TO n"},
	"name reused": {on: "P", statement: updateNote, stops: "a new column note",
		migration: renameNote + "; ALTER TABLE acct ADD note TEXT; UPDATE acct SET note = remark"},
	"replaced, unchanged": {statement: updateN, migration: replaceNote, want: "1|10|<nil>\n2|20|<nil>\n"},
	"replaced, changed":   {statement: updateNote, migration: replaceNote, stops: lostNote},
	"replaced, NULL":      {statement: "UPDATE acct SET note = NULL", migration: replaceNote, stops: lostNote},
	"replaced, default":   {statement: updateNote, migration: replaceNote + " DEFAULT 'z'", stops: lostNote},
	"replaced, deleted":   {statement: deleteAcct, migration: replaceNote, stops: lostNote},

	"wider key":        {on: "MP", statement: insertAcct, migration: "RETYPE id BIGINT"},
	"number to text":   {on: "MP", statement: updateN, migration: "RETYPE n VARCHAR(9)"},
	"number to float":  {on: "MP", statement: deleteAcct, migration: "RETYPE n FLOAT8"},
	"more decimals":    {on: "MP", statement: updateN, migration: "RETYPE n DECIMAL(9,2)", want: "1|10.00|a\n2|20.00|b\n"},
	"converted key":    {on: "P", statement: insertAcct, migration: "RETYPE id TEXT USING 'k' || id", stops: "another type for its key id"},
	"converted values": {on: "P", statement: updateN, migration: "RETYPE n BIGINT USING n * 100", stops: "n was integer"},
	"float to double": {on: "MP", setup: "RETYPE n FLOAT4; UPDATE acct SET n = 0.1", statement: updateN, migration: "RETYPE n FLOAT8",
		want: "1|0.10000000149011612|a\n2|0.10000000149011612|b\n"},
	"too short": {on: "MP", setup: "UPDATE acct SET note = 'long' WHERE id = 1", statement: updateNote,
		migration: "RETYPE note VARCHAR(2)", stops: "its former type", repair: "RETYPE note VARCHAR(9)"},
	"fewer decimals": {on: "MP", setup: "RETYPE n DECIMAL(9,2); UPDATE acct SET n = 1.25", statement: deleteAcct,
		migration: "RETYPE n INT", stops: "1.25"},
	"zone gained": {on: "P", setup: "ALTER TABLE acct ADD seen TIMESTAMP DEFAULT now()", statement: deleteAcct,
		migration: "RETYPE seen TIMESTAMPTZ", stops: "time zone", repair: "RETYPE seen TIMESTAMP"},
	"zone lost": {on: "M", setup: "ALTER TABLE acct ADD seen TIMESTAMP DEFAULT now()", statement: deleteAcct,
		migration: "RETYPE seen DATETIME", stops: "time zone", repair: "RETYPE seen TIMESTAMP NULL"},

	"another key": {on: "M", statement: updateN, migration: widenKey},
	"no key":      {on: "P", statement: updateN, migration: "ALTER TABLE acct DROP CONSTRAINT acct_pkey"},
	"ambiguous key": {on: "M", statement: insertAcct, migration: widenKey + "; INSERT INTO acct VALUES (3, 30, 'a')",
		stops: "several rows have the same id", repair: "DELETE FROM acct WHERE id = 3 AND note = 'a'"},

	"table copied":         {statement: deleteAcct, migration: replaceAcct + "; INSERT INTO acct SELECT * FROM acct_old"},
	"table copied, insert": {statement: insertAcct, migration: replaceAcct + "; INSERT INTO acct SELECT * FROM acct_old"},
	"table recreated":      {on: "P", statement: deleteAcct, migration: "DROP TABLE acct; " + createAcct, stops: "was replaced"},
	"table set aside":      {on: "P", statement: insertAcct, migration: replaceAcct, stops: "was replaced"},
	"table renamed": {statement: updateN, migration: "ALTER TABLE acct RENAME TO acct_old",
		stops: "give it back its name", repair: "ALTER TABLE acct_old RENAME TO acct"},

	"trigger":                {statement: updateN, migration: "TRIGGER UPDATE", stops: "has the trigger"},
	"trigger on the inverse": {statement: insertAcct, migration: "TRIGGER DELETE", stops: "has the trigger"},
	"trigger, not fired":     {on: "MP", statement: insertAcct, migration: "TRIGGER INSERT"},
	"trigger on the row": {on: "M", statement: updateNote, stops: "column n: expected 10, found 11", repair: "DROP TRIGGER acct_t",
		migration: "CREATE TRIGGER acct_t BEFORE UPDATE ON acct FOR EACH ROW SET NEW.n = OLD.n + 1"},
	"harmless trigger": {on: "M", statement: updateNote,
		migration: "CREATE TRIGGER acct_t BEFORE UPDATE ON acct FOR EACH ROW SET NEW.note = LOWER(NEW.note)"},
	"rule": {on: "P", statement: updateN, migration: "CREATE RULE r AS ON UPDATE TO acct DO INSTEAD NOTHING",
		stops: "the rule r", repair: "DROP RULE r ON acct"},
	"later cascade": {statement: deleteAcct, migration: createLine},
	"cascade to others": {on: "MP", statement: insertAcct, migration: createLine + "; INSERT INTO acct_line VALUES (1, 3)",
		stops: "would go with them", repair: "DELETE FROM acct_line"},
}

func TestRollbackAfterAMigration(t *testing.T) {
	s := settings{
		asWritten: true, urlSuffix: "&timezone=Asia/Shanghai",
		dsn: func(c *mysql.Config) { c.Params = map[string]string{"time_zone": "'+08:00'"} },
	}
	onEachDatabase(t, s, []string{"CREATE TABLE tally (id INT PRIMARY KEY, n INT)"}, func(t *testing.T, e *env) {
		if e.dialect == schema.PostgreSQL {
			e.run("CREATE FUNCTION counts() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE tally SET n = n + 1; RETURN NULL; END'")
		}
		for i, name := range slices.Sorted(maps.Keys(migrationCases)) {
			if c := migrationCases[name]; c.on == "" || strings.Contains(c.on, e.dialect.String()[:1]) {
				t.Run(name, func(t *testing.T) { c.check(t, e.in(t), fmt.Sprint("acct", i)) })
			}
		}
	})
}

func (c migrationCase) check(t *testing.T, e *env, table string) {
	retype := "ALTER TABLE acct MODIFY $1"
	action := "BEGIN UPDATE tally SET n = n + 1; END"
	if e.dialect == schema.PostgreSQL {
		retype = "ALTER TABLE acct ALTER $1 TYPE"
		action = "EXECUTE FUNCTION counts()"
	}
	run := func(script string) {
		for s := range strings.SplitSeq(script, "; ") {
			s = regexp.MustCompile(`^RETYPE (\w+)`).ReplaceAllString(s, retype)
			if event, found := strings.CutPrefix(s, "TRIGGER "); found {
				s = "CREATE TRIGGER acct_t AFTER " + event + " ON acct FOR EACH ROW " + action
			}
			if s != "" {
				e.run(strings.ReplaceAll(s, "acct", table))
			}
		}
	}
	run("DELETE FROM undo_log; " + createAcct + "; INSERT INTO acct VALUES (1, 10, 'a'), (2, 20, 'b'); " + c.setup)
	want := cmp.Or(c.want, e.dump("SELECT * FROM "+table+" ORDER BY id"))
	ctx, x := e.global()
	e.exec(ctx, strings.ReplaceAll(c.statement, "acct", table))
	run(c.migration)
	if c.stops != "" {
		status, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
		require.ErrorContains(t, err, c.stops)
		require.NotEqual(t, protocol.BranchPhaseTwoRollbacked, status)
		require.Equal(t, "1", e.undoRows())
		if c.repair == "" {
			return
		}
		run(c.repair)
	}
	e.tc.rollback(x)
	require.Equal(t, want, e.dump("SELECT * FROM "+table+" ORDER BY 1"))
}

// Phase one does not always search the other databases of a server for new foreign keys.
func TestACascadeThatPhaseOneMayHaveMissed(t *testing.T) {
	e := onMariaDB(t, settings{}, stock)
	other := onMariaDB(t, settings{}, nil)
	ctx, x := e.global()
	e.exec(ctx, "DELETE FROM stock WHERE id = 1")
	other.run("CREATE TABLE line LIKE " + strings.TrimSpace(e.dump("SELECT DATABASE()")) + ".stock")
	other.run("ALTER TABLE line ADD FOREIGN KEY (id) REFERENCES " + strings.TrimSpace(e.dump("SELECT DATABASE()")) + ".stock (id) ON DELETE CASCADE")
	status, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
	require.ErrorContains(t, err, "line of which the statement did not know")
	require.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status)
	other.run("DROP TABLE line")
	e.tc.rollback(x)
}

func TestRowsNearThePacketLimit(t *testing.T) {
	for _, interpolate := range []bool{true, false} {
		cfg, err := mysql.ParseDSN(testenv.OldestMySQL(t))
		require.NoError(t, err)
		cfg.InterpolateParams = interpolate
		inner, err := at.NewMySQL(cfg)
		require.NoError(t, err)
		e := open(t, schema.MySQL, inner, inner, settings{}, []string{
			"CREATE TABLE scan (id INT PRIMARY KEY, `b?` LONGBLOB, s LONGTEXT CHARSET latin1, j JSON)",
			"INSERT INTO scan VALUES (1, REPEAT(x'00', 2500000), NULL, NULL)",
			"INSERT INTO scan VALUES (2, REPEAT(x'ff27', 1200000), REPEAT('é', 1000000), JSON_ARRAY(REPEAT('é', 5000)))",
		})
		require.Equal(t, "4194304\n", e.dump("SELECT @@max_allowed_packet"))
		const all = "SELECT id, MD5(`b?`), MD5(s), MD5(j) FROM scan ORDER BY id"
		before := e.dump(all)
		for _, statement := range []string{"DELETE FROM scan", "UPDATE scan SET `b?` = '', s = ''"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(all))
		}
		e.run("UPDATE scan SET s = REPEAT(_latin1 x'e9', 2500000) WHERE id = 1") // twice as long in UTF-8
		before = e.dump(all)
		ctx, _ := e.global()
		_, err = e.db.ExecContext(ctx, "DELETE FROM scan WHERE id = 1")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		require.ErrorContains(t, err, "max_allowed_packet")
		require.Equal(t, before, e.dump(all))
	}
}

// In some expressions, MariaDB turns a text that exceeds max_allowed_packet into NULL. A rollback would write that NULL
// back.
func TestATextBeyondThePacketLimit(t *testing.T) {
	e := onMariaDB(t, settings{}, []string{
		"CREATE TABLE scan (id INT PRIMARY KEY, s LONGTEXT CHARSET latin1)",
		"INSERT INTO scan VALUES (1, REPEAT(_latin1 x'e9', @@max_allowed_packet * 0.51))",
	})
	ctx, _ := e.global()
	_, err := e.db.ExecContext(ctx, "DELETE FROM scan")
	require.ErrorContains(t, err, "max_allowed_packet")
	require.Equal(t, "1\n", e.dump("SELECT id FROM scan"))
}

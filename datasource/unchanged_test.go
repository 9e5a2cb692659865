package datasource_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// triggers holds each driver's DDL for two triggers. The trigger on the table audited writes to another table, and the
// trigger on the table stamped sets a timestamp.
var triggers = map[string][]string{
	"mysql": {
		"CREATE TRIGGER audit BEFORE UPDATE ON audited FOR EACH ROW INSERT INTO trail VALUES (1)",
		"CREATE TRIGGER stamp BEFORE UPDATE ON stamped FOR EACH ROW SET NEW.at = NOW()",
		"ALTER TABLE counter ADD at TIMESTAMP NOT NULL DEFAULT '2020-01-01 00:00:00' ON UPDATE CURRENT_TIMESTAMP",
	},
	"pgx": {
		"CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO trail VALUES (1); RETURN NEW; END'",
		"CREATE TRIGGER audit BEFORE UPDATE ON audited FOR EACH ROW EXECUTE FUNCTION audit()",
		"CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.at = now(); RETURN NEW; END'",
		"CREATE TRIGGER stamp BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION stamp()",
	},
	"sqlite": {
		"CREATE TRIGGER audit BEFORE UPDATE ON audited BEGIN INSERT INTO trail VALUES (1); END",
		"CREATE TRIGGER stamp AFTER UPDATE ON stamped BEGIN UPDATE stamped SET at = CURRENT_TIMESTAMP WHERE id = NEW.id; END",
	},
}

const lockCounter = "UPDATE counter SET n = n WHERE id = 1"

// refusedWork lists the statements that a handler runs before it responds with status 409. Several statements in one
// entry form one local transaction.
var refusedWork = []struct {
	statements string
	orphan     bool
}{
	{lockCounter, false},
	{"UPDATE counter SET n = n WHERE n >= 0", false},
	{lockCounter + "; UPDATE counter SET n = n - 1 WHERE id = 1 AND n > 0", false},
	{lockCounter + "; DELETE FROM counter WHERE id = 2", false},
	{lockCounter + "; UPDATE stamped SET n = 1 WHERE id = 2", false},
	{increment, true},
	{lockCounter + "; " + increment, true},
	{increment + "; " + lockCounter, true},
	{"UPDATE counter SET n = n + 1, n2 = n2", true},
	{"UPDATE counter SET n2 = n2, n = n + 1", true},
	{"UPDATE audited SET n = n WHERE id = 1", true},
	{"UPDATE stamped SET n = n WHERE id = 1", true},
}

func TestABranchThatHasChangedNothingIsNoOrphan(t *testing.T) {
	for name, c := range map[string]struct {
		dsn     func(testing.TB) string
		options string
		cfg     datasource.Config
	}{
		"AT SQLite":               {dsn: testenv.SQLite, cfg: datasource.Config{Driver: "sqlite"}},
		"AT PostgreSQL":           {dsn: testenv.PostgreSQL, cfg: datasource.Config{Driver: "pgx"}},
		"AT MariaDB":              {dsn: testenv.MariaDB, cfg: datasource.Config{Driver: "mysql"}},
		"XA PostgreSQL":           {dsn: testenv.PostgreSQL, cfg: datasource.Config{Driver: "pgx", Mode: datasource.XA}},
		"XA MariaDB":              {dsn: testenv.MariaDB, cfg: datasource.Config{Driver: "mysql", Mode: datasource.XA}},
		"XA MySQL and found rows": {dsn: testenv.MySQL, options: "clientFoundRows=true", cfg: datasource.Config{Driver: "mysql", Mode: datasource.XA}},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.DSN = testenv.WithParameters(c.dsn(t), c.options)
			c.cfg.TrustedTriggers = "audit"
			s, _ := openCounter(t, c.cfg)
			for _, statement := range append([]string{
				"ALTER TABLE counter ADD n2 INT", "CREATE TABLE trail (n INT)",
				"CREATE TABLE audited (id INT PRIMARY KEY, n INT)", "INSERT INTO audited VALUES (1, 0)",
				"CREATE TABLE stamped (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL)", "INSERT INTO stamped VALUES (1, 0, NULL)",
			}, triggers[c.cfg.Driver]...) {
				s.exec(datasource.AllowLocal(t.Context()), statement)
			}
			for _, work := range refusedWork {
				call := serve(t, func(ctx context.Context) int {
					assert.NoError(t, s.runAll(ctx, strings.Split(work.statements, "; ")), work.statements)
					return http.StatusConflict
				})
				var x string
				err := s.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
					x = xid.FromContext(ctx)
					call(ctx)
					return nil
				})
				if work.orphan {
					assert.ErrorIs(t, err, tm.ErrMismatch, work.statements)
				} else {
					assert.NoError(t, err, work.statements)
				}
				_, err = s.tm.Wait(t.Context(), x)
				require.NoError(t, err)
			}
			require.Zero(t, s.number("SELECT n FROM counter"))
		})
	}
}

func (s *shop) runAll(ctx context.Context, statements []string) error {
	if len(statements) == 1 {
		_, err := s.db.ExecContext(ctx, statements[0])
		return err
	}
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, statement := range statements {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func TestABranchThatHasChangedNothingKeepsItsLocks(t *testing.T) {
	s, c := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t), ResourceID: "shop"})
	call := serve(t, func(ctx context.Context) int {
		assert.NoError(t, s.runAll(ctx, []string{lockCounter}))
		return http.StatusConflict
	})
	require.NoError(t, s.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		call(ctx)
		require.ErrorIs(t, c.RM().CheckLocks(t.Context(), "", protocol.TypeAT, "shop", "counter:1"), rm.ErrLockConflict)
		return nil
	}))
}

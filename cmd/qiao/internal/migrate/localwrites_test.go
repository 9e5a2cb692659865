package migrate

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// storeWithWrites does not import seata-go. The lines that end in a comment must be listed under that name.
const storeWithWrites = `package store

import (
	"context"
	"database/sql"
)

type Store struct{ *sql.DB }

type shell struct{}

func (shell) Exec(command string) {}

const take = "UPDATE stock SET n = n - 1"

func (s Store) work(ctx context.Context, db *sql.DB, tx *sql.Tx, text string) {
	db.Exec(take) // sql.Exec
	db.Exec(text) // sql.Exec
	s.Exec("DELETE FROM stock") // sql.Exec
	db.ExecContext(context.Background(), take) // sql.ExecContext
	db.QueryRow("INSERT INTO stock VALUES (1) RETURNING id").Scan() // sql.QueryRow
	db.Begin() // sql.Begin
	conn, _ := db.Conn(ctx)
	conn.BeginTx(context.TODO(), nil) // sql.BeginTx

	db.ExecContext(ctx, take)
	db.BeginTx(ctx, nil)
	tx.Exec(take)
	db.Exec("CREATE TABLE stock (n INT)")
	db.Query("SELECT n FROM stock FOR UPDATE")
	db.Query(text)
	db.QueryRowContext(context.Background(), "SELECT n FROM stock")
	shell{}.Exec(take)
}
`

func TestWritesWithoutAContextAreListed(t *testing.T) {
	want := map[int]string{}
	for i, line := range strings.Split(storeWithWrites, "\n") {
		if _, method, ok := strings.Cut(line, " // "); ok {
			want[i+1] = method
		}
	}
	for name, test := range map[string]struct {
		open string
		want map[int]string
	}{
		"sql.Open":              {`sql.Open("seata-at-mysql", "")`, want},
		"a framework":           {`connect("seata-xa-mysql", "")`, want},
		"no driver of seata-go": {`sql.Open("mysql", "")`, map[int]string{}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir, "go.mod", "module example.com/m\n")
			write(t, dir, "main.go", small)
			write(t, dir, "open.go", "package main\n\nimport \"database/sql\"\n\nvar db, _ = "+test.open+"\n")
			write(t, dir, "store/store.go", storeWithWrites)
			plan, err := New(dir, GoGet("v1.2.3"))
			require.NoError(t, err)
			listed := map[int]string{}
			for _, task := range plan.Left {
				require.Equal(t, "store/store.go", task.File)
				assert.Contains(t, task.Do, "datasource.AllowLocal")
				listed[task.Line] = task.What
			}
			assert.Equal(t, test.want, listed)
		})
	}
}

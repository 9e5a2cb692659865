package migrate

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// seller is a program for seata-go. Its arguments are a configuration file and a DSN.
const seller = `package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	_ "github.com/go-sql-driver/mysql"
	"seata.apache.org/seata-go/pkg/client"
	"seata.apache.org/seata-go/pkg/tm"
)

func main() {
	client.InitPath(os.Args[1])
	db, err := sql.Open("seata-at-mysql", os.Args[2])
	if err != nil {
		panic(err)
	}
	sell := func(n int, result error) error {
		return tm.WithGlobalTx(context.Background(), &tm.GtxConfig{Name: "sell"}, func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "UPDATE stock SET n = n - ? WHERE id = 1", n)
			return errors.Join(err, result)
		})
	}
	fmt.Println("committed:", sell(1, nil))
	fmt.Println("rolled back:", sell(2, errors.New("declined")))
	_, err = db.Exec("UPDATE stock SET n = n - 4 WHERE id = 1")
	fmt.Println("listed:", err)
}
`

const sellerSettings = `seata:
  application-id: shop
  service:
    vgroup-mapping:
      default_tx_group: default
    grouplist:
      default: %s
`

// A migrated program commits and rolls back, and the write that the plan lists is the one that is refused.
func TestAMigratedProgramRuns(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	dsn := testenv.MariaDB(t)
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.MySQL))
	for _, statement := range []string{"CREATE TABLE stock (id INT PRIMARY KEY, n INT)", "INSERT INTO stock VALUES (1, 10)"} {
		_, err := db.Exec(statement)
		require.NoError(t, err)
	}

	dir := t.TempDir()
	write(t, dir, "go.mod", "module "+qiaoModule+"/cmd/qiao/internal/migrate/program\n")
	write(t, dir, "main.go", seller)
	write(t, dir, "seatago.yml", fmt.Sprintf(sellerSettings, servertest.Start(t)))
	plan, err := New(dir, GoGet("v1.2.3"))
	require.NoError(t, err)
	require.NoError(t, plan.Write())
	require.Len(t, plan.Left, 1)
	assert.Equal(t, "sql.Exec", plan.Left[0].What)

	// As in TestWhatIsWrittenCompiles, an overlay makes the program appear to be in this directory.
	here, err := os.Getwd()
	require.NoError(t, err)
	places := map[string]string{}
	for _, file := range plan.Files {
		places[filepath.Join(here, "program", file.Name)] = filepath.Join(dir, file.Name)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": places})
	require.NoError(t, err)
	write(t, dir, "overlay.json", string(overlay))
	out, err := exec.CommandContext(t.Context(), "go", "run", "-overlay", filepath.Join(dir, "overlay.json"), "./program",
		filepath.Join(dir, "seatago.yml"), dsn).CombinedOutput()
	require.NoError(t, err, "%s", out)

	assert.Contains(t, string(out), "committed: <nil>\n")
	assert.Regexp(t, "(?m)^rolled back: .*declined", string(out))
	assert.Contains(t, string(out), "listed: "+datasource.ErrLocalWrite.Error())
	var left int
	require.NoError(t, db.QueryRow("SELECT n FROM stock").Scan(&left))
	assert.Equal(t, 9, left)
}

package migrate

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// harness is a program into which each example call from the documentation can be inserted.
const harness = `package main

import (
	"context"
	"database/sql"
	"net/http"

	"seata.apache.org/seata-go/pkg/client"
	"seata.apache.org/seata-go/pkg/constant"
	"seata.apache.org/seata-go/pkg/integration/gin"
	"seata.apache.org/seata-go/pkg/integration/grpc"
	"seata.apache.org/seata-go/pkg/rm/tcc"
	"seata.apache.org/seata-go/pkg/tm"
	"seata.apache.org/seata-go/pkg/util/log"
)

func example(ctx context.Context, f tm.CallbackWithCtx, dsn, x string, id int, service any, proxy *tcc.TCCServiceProxy, params any, request *http.Request) {
	EXAMPLE
}
`

// docs/moving.md must agree with the rules. The page shows each old call beside its replacement, and names the
// calls that remain manual tasks.
func TestThePageAgrees(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/moving.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)` \\| `([^`]+)` \\|$").FindAllStringSubmatch(string(page), -1)
	require.Greater(t, len(rows), 12)
	for _, row := range rows {
		if strings.HasPrefix(row[1], "bac.") || strings.HasPrefix(row[1], "tm.GetBusiness") {
			continue // these calls are manual tasks
		}
		dir := t.TempDir()
		write(t, dir, "go.mod", "module example.com/m\n")
		write(t, dir, "main.go", strings.Replace(harness, "EXAMPLE", row[1], 1))
		plan, err := New(dir, GoGet("v1.2.3"))
		require.NoError(t, err)
		i := slices.IndexFunc(plan.Files, func(f File) bool { return f.Name == "main.go" })
		require.GreaterOrEqual(t, i, 0)
		assert.Contains(t, string(plan.Files[i].New), "\t"+row[2]+"\n", row[1])
	}
	// The page need not name every key. Propagation modes and logging calls, for example, are rewritten like similar
	// names that it shows.
	alike := regexp.MustCompile(`^tm\.(Required|RequiresNew|NotSupported|Supports|Never|Mandatory|Propagation|CallbackWithCtx)$|^util/log\.|^constant\.|^datasource/sql\.|^rm\.|^client\.Init$|TCCServiceProxy$`)
	for _, key := range slices.Sorted(maps.Keys(rules)) {
		name := key[strings.LastIndexByte(key, '.')+1:]
		assert.True(t, alike.MatchString(key) || strings.Contains(string(page), "."+name), "the page does not name %s", key)
	}
}

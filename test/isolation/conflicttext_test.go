package isolation

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

func TestAConflictNamesHolderRowAndRemedyOnce(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		const update = "UPDATE account SET n = 1 WHERE id = 2"
		caller, err := client.Open(t.Context(), client.Config{Addresses: b.nodes, ApplicationID: "caller"})
		require.NoError(t, err)
		defer caller.Close(t.Context())
		for _, reads := range []string{"checked", "fallback", "unprotected"} {
			cfg := datasource.Config{LockWait: 20 * time.Millisecond}
			if use := protections[reads]; use != nil {
				use(b, t, cfg)
			} else {
				cfg.Without = client.CommittedReads
				b.use(t, cfg)
			}
			holder, end := b.begin(t)
			run(holder, t, b.db, "UPDATE account SET n = 0 WHERE id = 2")
			inCalledService := func(ctx context.Context) error {
				assert.Error(t, autocommit(update)(ctx, b.db))
				return errors.New("status 500")
			}
			check := func(fn func(context.Context) error) {
				err := caller.TM().Run(t.Context(), tm.Options{}, fn)
				require.ErrorIs(t, err, tm.ErrLockConflict)
				for _, part := range []string{xid.FromContext(holder), "row account:2", "tm.Options.Retries"} {
					assert.Equal(t, 1, strings.Count(err.Error(), part), "%s: %q in %v", reads, part, err)
				}
			}
			check(inCalledService)
			statements := []string{update, update + " AND n > 0"}
			if b.driver != "sqlite" {
				statements = append(statements, "SELECT n FROM account WHERE id = 2 FOR UPDATE")
			}
			if reads == "fallback" {
				statements = append(statements, "SELECT n FROM account WHERE id = 2")
			}
			for _, statement := range statements {
				check(func(ctx context.Context) error { return autocommit(statement)(ctx, b.db) })
				check(func(ctx context.Context) error { return inLocalTx(statement)(ctx, b.db) })
			}
			end()
		}
	})
}

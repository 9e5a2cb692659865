package undolog

import (
	"context"
	"fmt"
	"testing"
	"time"

	gomysql "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// explainingSession is a session that records the plans of its queries.
type explainingSession struct {
	dialect.Session
	plans []string
}

func (s *explainingSession) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	plan, err := dialect.QueryText(ctx, s.Session, "EXPLAIN FORMAT=JSON "+query, args...)
	if err != nil {
		return nil, err
	}
	s.plans = append(s.plans, plan)
	return s.Session.Query(ctx, query, args...)
}

// A rollback first locks its record, and then locks the record's entry in the index ix_log_created when it deletes the
// record. The query for a batch must not lock through that index, because the opposite order would deadlock with a
// rollback.
func TestABatchIsNotLockedThroughTheIndexOfTimes(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			ctx := t.Context()
			d, err := mysql.New(sqlparse.MySQL)
			require.NoError(t, err)
			l, pool := openLog(t, d, gomysql.MySQLDriver{}, server.Database(t))
			require.NoError(t, pool.Do(ctx, func(s *sidepool.Session) error {
				batch := make([]*deletion, lingerBatch)
				for i := range batch {
					key := Key{XID: fmt.Sprint("x", i), BranchID: int64(i)}
					batch[i] = &deletion{key: key, writtenAt: time.Now().Add(-minFailover)}
					require.NoError(t, l.insertTombstone(ctx, s, key))
				}
				session := &explainingSession{Session: s}
				l.markAbsentRecords(ctx, session, batch)
				require.Len(t, session.plans, 1)
				require.NotContains(t, session.plans[0], "ix_log_created")
				return nil
			}))
		})
	}
}

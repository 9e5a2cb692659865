package exec

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
)

// ErrReplicaRead means that a query was refused because its server is a replica.
// That happens under the setting CommittedReads, which promises that queries of
// global transactions return only committed values.
var ErrReplicaRead = errors.New("a query of a global transaction was sent to a read-only replica, whose rows may be outdated or rolled back later")

const replicaRemedy = "send it to the primary (for GORM's dbresolver, see docs/orms.md); " +
	"or, if no write depends on its result, pass a context of datasource.AllowDirty"

// replicaCheckInterval is how long a connection is assumed to stay on the primary after a check under CommittedReads.
// Without CommittedReads the check only warns, and is made once for each connection.
const replicaCheckInterval = time.Second

// checkReplica checks whether a query is about to run on a replica. If so, it refuses the query under CommittedReads.
// Otherwise it logs a warning, once for the data source.
func (c *Conn) checkReplica(ctx context.Context, st *sqlparse.Statement) error {
	s := c.source
	detector, ok := c.dialect.(dialect.ReplicaDetector)
	if !ok {
		return nil
	}

	// Skip the check for writes, and for locking reads if a replica rejects them
	// itself. A proxy may route these statements differently from the check.
	if plan.Writes(st) {
		return nil
	}
	// checkReplica is called only for queries that AT protects. Without CommittedReads that means LockReads, under which
	// AT adds a locking clause to them.
	isLockingRead := st.Reads.Lock != "" || !s.CommittedReads
	if isLockingRead && detector.ReplicaRejectsLocks() {
		return nil
	}

	checkedAt := c.session.Driver.ReplicaCheckedAt()
	checkedRecently := time.Since(*checkedAt) < replicaCheckInterval
	oneCheckSuffices := !s.CommittedReads && !checkedAt.IsZero()
	if checkedRecently || oneCheckSuffices || s.warnedOfReplica.Load() {
		return nil
	}

	// Send a deferred BEGIN first, so that a proxy routes the check like the query. Schema checks that are pending in a
	// batch must stay with their statements.
	if len(c.session.Checks()) == 0 {
		if err := c.session.Flush(ctx); err != nil {
			return err
		}
	}
	replica, err := detector.IsReplica(ctx, c.session.Driver)
	resource := protocol.HideCredentials(s.ResourceID)
	switch {
	case s.CommittedReads && err != nil:
		return fmt.Errorf("check whether %s is a replica: %w", resource, err)
	case sqlerr.Disconnected(err): // the query would only find the connection broken
		return err
	case s.CommittedReads && replica:
		// After a failover, only a new connection reaches the new primary.
		c.session.Broken = true
		return fmt.Errorf("%s: %w: %s", resource, ErrReplicaRead, replicaRemedy)
	case replica && !s.warnedOfReplica.Swap(true):
		s.Warnings.WarnContext(ctx, ErrReplicaRead.Error(), "remedy", replicaRemedy, "resource", resource)
	}
	*checkedAt = time.Now()
	return nil
}

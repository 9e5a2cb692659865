package mysql

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

var _ dialect.ReplicaDetector = (*Dialect)(nil)

func (*Dialect) IsReplica(ctx context.Context, s dialect.Session) (bool, error) {
	// Unlike SELECT @@name, this also works on compatible servers that lack one of the variables.
	rows, err := s.Query(ctx, "SHOW GLOBAL VARIABLES LIKE '%read_only'")
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(rows, func(row []any) bool {
		// Aurora's readers may set only innodb_read_only. Newer versions of MariaDB have several values besides ON.
		name := dialect.Text(row[0])
		value := dialect.Text(row[1])
		return (name == "read_only" || name == "innodb_read_only") && value != "OFF" && value != "0"
	}), nil
}

// ReplicaRejectsLocks returns false, because a replica allows shared locks, and allows privileged users to take any
// lock.
func (*Dialect) ReplicaRejectsLocks() bool { return false }

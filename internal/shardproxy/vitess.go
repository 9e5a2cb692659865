package shardproxy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

const mysqlSyntaxError = 1064

// detectVitess is the part of Detect that probes for vtgate, the Vitess proxy. The server's version string is only a
// hint, because an operator can change it.
func detectVitess(ctx context.Context, q Querier, version string) (string, error) {
	target, err := readColumns(ctx, q, "SHOW VITESS_TARGET", "Target")
	if err == nil && len(target) == 1 {
		return checkKeyspace(ctx, q, target[0][0])
	}
	if err == nil { // the server accepted the probe, but did not return exactly one target
		err = errNoColumn
	}
	if strings.Contains(version, Vitess) {
		return Vitess, fmt.Errorf("ask Vitess for the session's keyspace: %w", err)
	}
	if errors.Is(err, errNoColumn) || sqlerr.MySQLNumber(err) == mysqlSyntaxError {
		return "", nil
	}
	return "", fmt.Errorf("ask whether the server is Vitess: %w", err)
}

// checkKeyspace counts the shards of the keyspace in a session's target, such as "shop" or "shop@primary". It returns
// "" if there is exactly one shard, and Vitess otherwise.
func checkKeyspace(ctx context.Context, q Querier, target string) (string, error) {
	keyspace := target
	if end := strings.IndexAny(target, "@:/["); end >= 0 {
		keyspace = target[:end]
	}
	shards, err := readColumns(ctx, q, "SHOW VITESS_SHARDS", "Shards")
	if err != nil {
		return Vitess, fmt.Errorf("ask Vitess for the shards of keyspace %q: %w", keyspace, err)
	}
	count := 0
	for _, shard := range shards {
		if strings.HasPrefix(shard[0], keyspace+"/") {
			count++
		}
	}
	switch count {
	case 0:
		return Vitess, fmt.Errorf("no shard of keyspace %q is known to Vitess: name a serving keyspace in the DSN", keyspace)
	case 1:
		return "", nil
	}
	return Vitess, nil
}

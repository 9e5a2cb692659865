package datasource

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/at"
)

// Explain returns how AT would run a statement on the database of cfg, or why it would refuse it. It changes nothing,
// and needs no coordinator. The arguments may be left out.
func Explain(ctx context.Context, cfg Config, query string, args ...any) (e at.Explanation, err error) {
	cfg.Dialect, err = cfg.dialect()
	if err != nil {
		return e, err
	}
	inner, err := cfg.connector()
	if err != nil {
		return e, fmt.Errorf("datasource.Explain: %w", err)
	}
	return at.Explain(ctx, inner, cfg.atConfig(nil /* coordinator */), query, args...)
}

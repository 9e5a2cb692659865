package strategy

import (
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
)

func keyUnknown(table *schema.Table, format string, args ...any) error {
	return fmt.Errorf("%w: table %s: %w", plan.ErrKeyUnknown, table.Name, fmt.Errorf(format, args...))
}

package strategy

import (
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// keyUnknown returns a plan.ErrKeyUnknown with details. It is the error of an INSERT whose new rows AT cannot identify.
func keyUnknown(table *schema.Table, format string, args ...any) error {
	return fmt.Errorf("%w: table %s: %w", plan.ErrKeyUnknown, table.Name, fmt.Errorf(format, args...))
}

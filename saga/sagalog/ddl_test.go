package sagalog_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Programs run the script at each start. An index with a new name would therefore be built on their existing tables,
// which would block the writes and heartbeats of all nodes until it is finished.
func TestTheScriptsAddNoIndexToExistingTables(t *testing.T) {
	released := []string{"idx_seata_state_machine_def_name", "idx_seata_state_machine_inst_parent",
		"idx_seata_state_inst_machine", "idx_qiao_saga_owner_node"}
	for _, database := range []string{"mysql", "postgresql", "sqlite"} {
		script, err := sagalog.DDL(database)
		require.NoError(t, err)
		for _, index := range regexp.MustCompile(`CREATE .*INDEX.* (\w+) ON `).FindAllStringSubmatch(script, -1) {
			assert.Contains(t, released, index[1], database)
		}
	}
}

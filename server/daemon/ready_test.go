package daemon

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/replica"
)

// A leader whose disk hangs still names itself as the leader, while a new leader acknowledges further entries. So its
// applied index must not be trusted once its lease has expired.
func TestOnlyALeaderWithALeaseTellsTheLastEntry(t *testing.T) {
	ask := func(is Standing) (uint64, error) {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			assert.NoError(t, json.NewEncoder(w).Encode(is))
		}))
		defer node.Close()
		return leaderAppliedIndex(t.Context(), node.Client(), replica.Member{Name: "a", Address: node.Listener.Addr().String()})
	}
	applied, err := ask(Standing{Node: "a", Leader: "a", Applied: 42})
	require.NoError(t, err)
	require.EqualValues(t, 42, applied)
	_, err = ask(Standing{Node: "a", Leader: "a", Applied: 42, LeaseExpired: true})
	require.ErrorContains(t, err, "another node may lead")
}

package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// The responses have the fields that Seata's own console reads.
func TestSeatasQueries(t *testing.T) {
	w := newWorld(t)
	var x string
	for range 3 {
		x = w.begin(func(g *storage.Global) { g.BeganAt = 5000 }, "stock:1"+string(rune('0'+w.ids%10)))
	}
	w.begin(func(g *storage.Global) { g.Status, g.Name = protocol.StatusRollbackFailed, "pay" })
	ask := func(path string) (page map[string]any) {
		status, answer := w.do(http.MethodGet, SeataPrefix+path, "")
		require.Equal(t, http.StatusOK, status)
		require.NoError(t, json.Unmarshal([]byte(answer), &page))
		require.Equal(t, true, page["success"], answer)
		require.Equal(t, "200", page["code"])
		return page
	}
	page := ask("globalSession/query?pageNum=2&pageSize=2&withBranch=true&transactionName=bu")
	require.EqualValues(t, 3, page["total"])
	require.EqualValues(t, 2, page["pages"])
	sessions := page["data"].([]any)
	require.Len(t, sessions, 1)
	session := sessions[0].(map[string]any)
	require.Equal(t, x, session["xid"])
	require.EqualValues(t, 1, session["status"])
	require.EqualValues(t, 5000, session["beginTime"])
	branch := session["branchSessionVOs"].([]any)[0].(map[string]any)
	require.Equal(t, "AT", branch["branchType"])
	require.Equal(t, "db", branch["resourceId"])
	require.Len(t, ask("globalSession/query?status=12")["data"], 1)
	require.Len(t, ask("globalSession/query?timeStart=4000&timeEnd=6000")["data"], 3)
	require.Empty(t, ask("globalSession/query?pageNum=9")["data"])

	locks := ask("globalLock/query?pageNum=1&pageSize=10&xid=" + x)["data"].([]any)
	require.Len(t, locks, 1)
	require.Equal(t, "stock", locks[0].(map[string]any)["tableName"])
	require.Equal(t, true, ask("globalLock/check?xid=" + x + "&branchId=" + branch["branchId"].(string))["data"])
	require.Equal(t, false, ask("globalLock/check?xid=" + x + "&branchId=1")["data"])
}

// A request that modifies a transaction is either mapped to an operator action or refused. Nothing is deleted by force.
func TestSeatasActions(t *testing.T) {
	var did []string
	w := newWorld(t, func(c *Config) { c.Coordinator = fakeCoordinator{actions: &did} })
	x := w.begin(nil)
	act := func(method, path string, header ...string) (status int, success bool, message string) {
		status, answer := w.do(method, SeataPrefix+path, "", header...)
		var r seataSingle
		decode(t, answer, &r)
		return status, r.Success, r.Message
	}
	_, success, _ := act(http.MethodPut, "globalSession/stopGlobalSession?xid="+x)
	require.True(t, success)
	require.Equal(t, []string{"stop " + x + " 0 0 asked for through Seata's console API  127.0.0.1:50000\n"}, did)
	_, success, message := act(http.MethodDelete, "globalSession/deleteGlobalSession?xid="+x)
	require.False(t, success)
	require.Contains(t, message, "has not ended")
	_, success, _ = act(http.MethodDelete, "branchSession/deleteBranchSession?branchId=7&xid="+x)
	require.True(t, success)
	require.Contains(t, did[2], "resolve "+x+" 7")

	did = nil
	status, success, _ := act(http.MethodPut, "globalSession/stopGlobalSession?xid="+x, "From: 10.0.0.1:5")
	require.Equal(t, http.StatusForbidden, status)
	require.False(t, success)
	for asked := range seataRefusals {
		method, path, _ := strings.Cut(asked, " ")
		_, success, message := act(method, path+"?xid="+x+"&branchId=7")
		require.False(t, success, asked)
		require.NotEmpty(t, message)
	}
	require.Empty(t, did)
	status, _ = w.do(http.MethodPut, SeataPrefix+"globalSession/other", "")
	require.Equal(t, http.StatusNotFound, status)
}

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/doctor"
	"github.com/qiao-tx/qiao/tm"
)

func TestDoctorListsLostTries(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{server.address}, ApplicationID: "bank"})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	open, err := c.TM().Begin(t.Context(), tm.Options{Timeout: time.Hour})
	require.NoError(t, err)
	committed, err := c.TM().Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	require.NoError(t, committed.Commit(t.Context()))
	forgotten := server.address + ":7"

	examineEach(t, func(t *testing.T, e *serviceDatabase) {
		require.NotContains(t, e.doctor(server), " tries:", "the database has no fence")
		_, err := command("fence-table", "--driver", e.driver, "--dsn", e.dsn)
		require.NoError(t, err)
		const tried, confirmed, cancelled = 1, 2, 3
		for branch, row := range []struct {
			xid, action string
			status      int
		}{
			{forgotten, "pay", tried}, {committed.XID(), "pay", tried},
			{forgotten, "pay", confirmed}, {forgotten, "pay", cancelled}, {open.XID(), "pay", tried}, {forgotten, "a compensable call", tried},
		} {
			e.exec(fmt.Sprintf("INSERT INTO tcc_fence_log (xid, branch_id, action_name, status, gmt_create, gmt_modified) "+
				"VALUES ('%s', %d, '%s', %d, '2020-01-01 00:00:00', '2020-01-01 00:00:00')", row.xid, branch, row.action, row.status))
		}

		var report struct{ Findings []doctor.Finding }
		require.NoError(t, json.Unmarshal([]byte(e.doctor(server, "--json")), &report))
		var lost []string
		for _, f := range report.Findings {
			for _, r := range f.Records {
				lost = append(lost, fmt.Sprintln(f.Check, r.XID, r.Branch, r.Status))
			}
		}
		require.Equal(t, []string{fmt.Sprintln("tries", committed.XID(), 1, "Committed"), fmt.Sprintln("tries", forgotten, 0, "unknown")}, lost)
	})
}

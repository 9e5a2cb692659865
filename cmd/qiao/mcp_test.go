package main

import (
	"encoding/json"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// connectAssistant starts an MCP server for the coordinator at the address server, and returns a client session that is
// connected to it.
func connectAssistant(t *testing.T, server string, actions bool) *mcp.ClientSession {
	ours, theirs := mcp.NewInMemoryTransports()
	serving, err := newAssistantServer(&operator.Client{Server: server}, actions).Connect(t.Context(), ours, nil)
	require.NoError(t, err)
	session, err := mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(t.Context(), theirs, nil)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, session.Close())
		require.NoError(t, serving.Wait())
	})
	return session
}

func TestAnAssistantAsks(t *testing.T) {
	t.Parallel()
	session := connectAssistant(t, startStubServer(t, map[string]any{
		"/api/v2/transactions?olderThan=1m30s&stuck=true": operator.Page[operator.Transaction]{Items: []operator.Transaction{{XID: "a:1:7", Name: "order"}}},
	}), false)
	call := func(tool string, arguments any) (string, bool) {
		r, err := session.CallTool(t.Context(), &mcp.CallToolParams{Name: tool, Arguments: arguments})
		require.NoError(t, err)
		return r.Content[0].(*mcp.TextContent).Text, r.IsError
	}
	text, failed := call("list_transactions", map[string]any{"stuck": true, "olderThan": "90s"})
	require.False(t, failed, text)
	var page operator.Page[operator.Transaction]
	require.NoError(t, json.Unmarshal([]byte(text), &page))
	require.Equal(t, "a:1:7", page.Items[0].XID)
	text, failed = call("list_transactions", map[string]any{"olderThan": "old"})
	require.True(t, failed)
	require.Contains(t, text, "no duration")
	text, failed = call("show_transaction", map[string]any{"xid": "a:1:8"})
	require.True(t, failed)
	require.Contains(t, text, "nothing is at /api/v2/transactions/a:1:8")
}

// An assistant gets a tool that changes transactions only if the user who starts the MCP server allows actions.
func TestAnAssistantActsIfAllowed(t *testing.T) {
	t.Parallel()
	for _, allowed := range []bool{false, true} {
		tools, err := connectAssistant(t, "127.0.0.1:0", allowed).ListTools(t.Context(), nil)
		require.NoError(t, err)
		acts := false
		for _, tool := range tools.Tools {
			acts = acts || !tool.Annotations.ReadOnlyHint
		}
		require.Equal(t, allowed, acts)
	}
}

// OpenAI's function calling refuses a schema without properties.
func TestEveryToolHasProperties(t *testing.T) {
	t.Parallel()
	session := connectAssistant(t, startStubServer(t, map[string]any{"/api/v2/overview": operator.Overview{}}), true)
	tools, err := session.ListTools(t.Context(), nil)
	require.NoError(t, err)
	for _, tool := range tools.Tools {
		require.Contains(t, tool.InputSchema, "properties", tool.Name)
	}
	r, err := session.CallTool(t.Context(), &mcp.CallToolParams{Name: "overview"})
	require.NoError(t, err)
	require.False(t, r.IsError)
}

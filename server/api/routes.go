package api

import (
	"net/http"

	"github.com/qiao-tx/qiao/server/operator"
)

// Pagination parameters, which several endpoints share.
var (
	limitParameter  = parameter{"limit", numberParam, "how many items a page has at most: 50 unless told, up to 500"}
	cursorParameter = parameter{"cursor", textParam, "next of the page before"}
)

// filterParameters returns the parameters that filter transactions, followed by more.
func filterParameters(more ...parameter) []parameter {
	return append([]parameter{
		{"status", textParam, "statuses by their names, with commas between"},
		{"application", textParam, "the application that began the transaction"},
		{"group", textParam, "its transaction group"},
		{"name", textParam, "the name of the transaction"},
		{"key", textParam, "its business key"},
		{"search", textParam, "its business key or the end of that, or a part of its name in any letter case"},
		{"resource", textParam, "a resource that one of its branches has"},
		{"xid", textParam, "the beginning of the XID"},
		{"olderThan", durationParam, "how long ago the transaction was begun at least, such as 90s or 1h30m"},
		{"stuck", boolParam, "true: only those that wait for an operator or for a service, keep others waiting, or have used up half of their time without a decision"},
		{"problem", textParam, "only stuck ones with one of these kinds or IDs of problems, with commas between"},
		{"service", textParam, "only stuck ones whose problem is at this application"},
		{"table", textParam, "only those whose rollback stopped at changed rows of this table"},
	}, more...)
}

// routes returns all endpoints of the operator API.
func routes() []route { return append(operatorRoutes(), accountRoutes()...) }

// operatorRoutes returns the endpoints for inspecting and managing transactions, the server and the cluster.
func operatorRoutes() []route {
	return []route{
		{
			method: http.MethodGet, path: "overview", summary: "How the server and its transactions are doing",
			requiredRole: operator.Read, result: operator.Overview{}, handler: (*Server).overview,
		},
		{
			method: http.MethodGet, path: "transactions", summary: "The open transactions, oldest first within each group of 500",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Page[operator.Transaction]{}, handler: (*Server).transactions,
			parameters: filterParameters(limitParameter, cursorParameter),
		},
		{
			method: http.MethodGet, path: "problems", summary: "The stuck transactions, grouped by cause, service and table",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Problems{}, handler: (*Server).problems, parameters: filterParameters(),
		},
		{
			method: http.MethodGet, path: "repair-sql", summary: "The SQL that repairs rollbacks whose rows others have changed",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Repair{}, handler: (*Server).repairSQL,
			parameters: filterParameters(
				parameter{"amounts", textParam, "a JSON array of the numeric columns to which the other writer's difference is added"},
				parameter{"values", textParam, "a JSON array of the numeric columns that get the other writer's value"},
				parameter{"audit", boolParam, "true: take the rows from the audit record, and only apply changes again"},
			),
		},
		{
			method: http.MethodGet, path: "transactions/{xid}", summary: "One transaction, open or finished, with everything that is known of it",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Details{}, handler: (*Server).transaction,
		},
		{
			method: http.MethodPost, path: "transactions/{xid}/actions", summary: "Do something to a transaction; the answer has its status afterwards",
			requiredRole: operator.Operate, body: operator.Action{}, result: operator.Details{}, handler: (*Server).act,
		},
		historyRoute(),
		{
			method: http.MethodGet, path: "activity", summary: "The counts of transactions in the last hour, in intervals of ten seconds",
			requiredRole: operator.Read, result: operator.Activity{}, handler: (*Server).activity,
		},
		{
			method: http.MethodGet, path: "rollbacks", summary: "The rollbacks of the last hour, grouped by cause",
			requiredRole: operator.Read, result: operator.Rollbacks{}, handler: (*Server).rollbacks,
		},
		{
			method: http.MethodGet, path: "locks", summary: "The locked rows, in the order of the transactions that hold them",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Page[operator.Lock]{}, handler: (*Server).locks,
			parameters: []parameter{
				{"resource", textParam, "the resource that has the row"},
				{"table", textParam, "the row's table"},
				{"key", textParam, "the row's primary key; the values of several columns have _ between them"},
				{"xid", textParam, "the transaction that holds the lock"},
				limitParameter, cursorParameter,
			},
		},
		{
			method: http.MethodGet, path: "waits", summary: "The transactions that wait for rows of others, the longest wait first",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Page[operator.Wait]{}, handler: (*Server).waits,
		},
		{
			method: http.MethodGet, path: "services", summary: "The connected clients",
			requiredRole: operator.Read, result: operator.Page[operator.Service]{}, handler: (*Server).services,
		},
		{
			method: http.MethodGet, path: "settings", summary: "The settings of the server that is asked, without secrets",
			requiredRole: operator.Read, result: operator.Page[operator.Setting]{}, handler: (*Server).settings,
		},
		{
			method: http.MethodGet, path: "audit", summary: "What people did to transactions, accounts, credentials and the cluster, the latest first; records are kept for 30 days",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Page[operator.Record]{}, handler: (*Server).audit,
			parameters: []parameter{{"xid", textParam, "the transaction that it was done to"}, cursorParameter},
		},
		{
			method: http.MethodGet, path: "members", summary: "The nodes of the cluster, and how far each is; none for a server alone",
			requiredRole: operator.Read, leaderOnly: true, result: operator.Page[operator.Member]{}, handler: (*Server).members,
		},
		{
			method: http.MethodPost, path: "members/{name}/actions", summary: "Add a node to the cluster, remove it, or make it the leader",
			requiredRole: operator.Administer, body: operator.MemberAction{}, result: operator.Done{}, handler: (*Server).changeMember,
		},
		{
			method: http.MethodPost, path: "backup", summary: "Back up the store of the server that is asked; the answer is the file for qiao store restore",
			requiredRole: operator.Administer, handler: (*Server).backup,
		},
		{
			method: http.MethodGet, path: "openapi.json", summary: "This document",
			requiredRole: operator.Read, result: openAPIDocument, handler: (*Server).openAPI,
		},
	}
}

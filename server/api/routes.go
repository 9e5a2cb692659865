package api

import (
	"net/http"

	"github.com/qiao-tx/qiao/server/operator"
)

// Pagination parameters, which several endpoints share.
var (
	limitParameter  = parameter{"limit", number, "how many items a page has at most: 50 unless told, up to 500"}
	cursorParameter = parameter{"cursor", text, "next of the page before"}
)

// filterParameters returns the parameters that filter transactions, followed by more.
func filterParameters(more ...parameter) []parameter {
	return append([]parameter{
		{"status", text, "statuses by their names, with commas between"},
		{"application", text, "the application that began the transaction"},
		{"group", text, "its transaction group"},
		{"name", text, "the name of the transaction"},
		{"key", text, "its business key"},
		{"search", text, "its business key or the end of that, or a part of its name in any letter case"},
		{"resource", text, "a resource that one of its branches has"},
		{"xid", text, "the beginning of the XID"},
		{"olderThan", period, "how long ago the transaction was begun at least, such as 90s or 1h30m"},
		{"stuck", yesNo, "true: only those that wait for an operator or for a service, keep others waiting, or have used up half of their time without a decision"},
		{"problem", text, "only stuck ones with one of these kinds or IDs of problems, with commas between"},
		{"service", text, "only stuck ones whose problem is at this application"},
		{"table", text, "only those whose rollback stopped at changed rows of this table"},
	}, more...)
}

// routes returns all endpoints of the operator API.
func routes() []route { return append(operatorsRoutes(), accountRoutes()...) }

// operatorsRoutes returns the endpoints for inspecting and managing transactions, the server and the cluster.
func operatorsRoutes() []route {
	return []route{
		{
			method: http.MethodGet, path: "overview", summary: "How the server and its transactions are doing",
			needs: operator.Read, result: operator.Overview{}, answer: (*Server).overview,
		},
		{
			method: http.MethodGet, path: "transactions", summary: "The open transactions, in the order of their ids",
			needs: operator.Read, leader: true, result: operator.Page[operator.Transaction]{}, answer: (*Server).transactions,
			parameters: filterParameters(limitParameter, cursorParameter),
		},
		{
			method: http.MethodGet, path: "problems", summary: "The stuck transactions, grouped by cause, service and table",
			needs: operator.Read, leader: true, result: operator.Problems{}, answer: (*Server).problems, parameters: filterParameters(),
		},
		{
			method: http.MethodGet, path: "repair-sql", summary: "The SQL that repairs rollbacks whose rows others have changed",
			needs: operator.Read, leader: true, result: operator.Repair{}, answer: (*Server).repairSQL,
			parameters: filterParameters(
				parameter{"amounts", text, "a JSON array of the numeric columns to which the other writer's difference is added"},
				parameter{"values", text, "a JSON array of the numeric columns that get the other writer's value"},
				parameter{"audit", yesNo, "true: take the rows from the audit record, and only apply changes again"},
			),
		},
		{
			method: http.MethodGet, path: "transactions/{xid}", summary: "One transaction, open or finished, with everything that is known of it",
			needs: operator.Read, leader: true, result: operator.Details{}, answer: (*Server).transaction,
		},
		{
			method: http.MethodPost, path: "transactions/{xid}/actions", summary: "Do something to a transaction; the answer has its status afterwards",
			needs: operator.Operate, body: operator.Action{}, result: operator.Details{}, answer: (*Server).act,
		},
		historyRoute(),
		{
			method: http.MethodGet, path: "activity", summary: "The counts of transactions in the last hour, in intervals of ten seconds",
			needs: operator.Read, result: operator.Activity{}, answer: (*Server).activity,
		},
		{
			method: http.MethodGet, path: "rollbacks", summary: "The rollbacks of the last hour, grouped by cause",
			needs: operator.Read, result: operator.Rollbacks{}, answer: (*Server).rollbacks,
		},
		{
			method: http.MethodGet, path: "locks", summary: "The locked rows, in the order of the transactions that hold them",
			needs: operator.Read, leader: true, result: operator.Page[operator.Lock]{}, answer: (*Server).locks,
			parameters: []parameter{
				{"resource", text, "the resource that has the row"},
				{"table", text, "the row's table"},
				{"key", text, "the row's primary key; the values of several columns have _ between them"},
				{"xid", text, "the transaction that holds the lock"},
				limitParameter, cursorParameter,
			},
		},
		{
			method: http.MethodGet, path: "waits", summary: "The transactions that wait for rows of others, the longest wait first",
			needs: operator.Read, leader: true, result: operator.Page[operator.Wait]{}, answer: (*Server).waits,
		},
		{
			method: http.MethodGet, path: "services", summary: "The connected clients",
			needs: operator.Read, result: operator.Page[operator.Service]{}, answer: (*Server).services,
		},
		{
			method: http.MethodGet, path: "settings", summary: "The settings of the server that is asked, without secrets",
			needs: operator.Read, result: operator.Page[operator.Setting]{}, answer: (*Server).settings,
		},
		{
			method: http.MethodGet, path: "audit", summary: "What people did to transactions, accounts, credentials and the cluster, the latest first; records are kept for 30 days",
			needs: operator.Read, leader: true, result: operator.Page[operator.Record]{}, answer: (*Server).audit,
			parameters: []parameter{{"xid", text, "the transaction that it was done to"}, cursorParameter},
		},
		{
			method: http.MethodGet, path: "members", summary: "The nodes of the cluster, and how far each is; none for a server alone",
			needs: operator.Read, leader: true, result: operator.Page[operator.Member]{}, answer: (*Server).members,
		},
		{
			method: http.MethodPost, path: "members/{name}/actions", summary: "Add a node to the cluster, remove it, or make it the leader",
			needs: operator.Administer, body: operator.MemberAction{}, result: operator.Done{}, answer: (*Server).changeMember,
		},
		{
			method: http.MethodPost, path: "backup", summary: "Back up the store of the server that is asked; the answer is the file for qiao store restore",
			needs: operator.Administer, answer: (*Server).backup,
		},
		{
			method: http.MethodGet, path: "openapi.json", summary: "This document",
			needs: operator.Read, result: document, answer: (*Server).openAPI,
		},
	}
}

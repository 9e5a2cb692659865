package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// SeataPrefix is the path prefix under which a Seata 2.5 coordinator serves its console and scripts
// (org.apache.seata.server.console.controller). Qiao emulates that API. Queries get responses in Seata's format. A
// request that modifies a transaction is either mapped to an operator action, or refused with an explanation.
const SeataPrefix = "/api/v1/console/"

// seataPage is org.apache.seata.common.result.PageResult.
type seataPage struct {
	seataResult
	Total    int   `json:"total"`
	Pages    int   `json:"pages"`
	PageNum  int   `json:"pageNum"`
	CurrPage int   `json:"currPage"`
	PageSize int   `json:"pageSize"`
	Data     []any `json:"data"`
}

// seataResult holds the fields common to all responses (org.apache.seata.common.result.Result).
type seataResult struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Success bool   `json:"success"`
}

// seataSingle is org.apache.seata.common.result.SingleResult.
type seataSingle struct {
	seataResult
	Data any `json:"data"`
}

var seataOK = seataResult{"200", "success", true}

// seataSession is org.apache.seata.server.console.entity.vo.GlobalSessionVO.
type seataSession struct {
	XID             string        `json:"xid"`
	TransactionID   string        `json:"transactionId"`
	Status          int           `json:"status"`
	Application     string        `json:"applicationId"`
	Group           string        `json:"transactionServiceGroup"`
	Name            string        `json:"transactionName"`
	Timeout         int64         `json:"timeout"`
	BeginTime       int64         `json:"beginTime"`
	ApplicationData *string       `json:"applicationData"`
	Created         int64         `json:"gmtCreate"`
	Modified        int64         `json:"gmtModified"`
	Branches        []seataBranch `json:"branchSessionVOs"`
}

// seataBranch is org.apache.seata.server.console.entity.vo.BranchSessionVO, without the
// participant's own data.
type seataBranch struct {
	XID             string  `json:"xid"`
	TransactionID   string  `json:"transactionId"`
	BranchID        string  `json:"branchId"`
	ResourceGroup   *string `json:"resourceGroupId"`
	Resource        string  `json:"resourceId"`
	Type            string  `json:"branchType"`
	Status          int     `json:"status"`
	Client          string  `json:"clientId"`
	ApplicationData *string `json:"applicationData"`
	Created         int64   `json:"gmtCreate"`
	Modified        int64   `json:"gmtModified"`
}

// seataLock is org.apache.seata.server.console.entity.vo.GlobalLockVO.
type seataLock struct {
	XID           string `json:"xid"`
	TransactionID string `json:"transactionId"`
	BranchID      string `json:"branchId"`
	Resource      string `json:"resourceId"`
	Table         string `json:"tableName"`
	Key           string `json:"pk"`
	RowKey        string `json:"rowKey"`
	Created       int64  `json:"gmtCreate"`
	Modified      int64  `json:"gmtModified"`
}

// seataActions maps Seata's modifying endpoints to the operator actions that serve the same purpose.
var seataActions = map[string]operator.Kind{
	"PUT globalSession/stopGlobalSession":      operator.Stop,
	"PUT globalSession/startGlobalSession":     operator.Resume,
	"PUT globalSession/sendCommitOrRollback":   operator.Retry,
	"PUT globalSession/changeGlobalStatus":     operator.Retry,
	"DELETE globalSession/deleteGlobalSession": operator.Retry,
	"DELETE branchSession/deleteBranchSession": operator.Resolve,
}

const (
	noForcedDeletion = "nothing is deleted by force here, as rows would stay half changed: see what the transaction waits for with qiao tx show, " +
		"correct the data of the branch, and end it with qiao tx resolve"
	noSingleBranchRetries = "retries are stopped and resumed for a whole transaction: use globalSession/stopGlobalSession and startGlobalSession"
)

// seataRefusals maps the endpoints that Qiao refuses to the explanation that it returns.
var seataRefusals = map[string]string{
	"DELETE globalSession/forceDeleteGlobalSession": noForcedDeletion,
	"DELETE branchSession/forceDeleteBranchSession": noForcedDeletion,
	"DELETE globalLock/delete":                      noForcedDeletion,
	"PUT branchSession/stopBranchSession":           noSingleBranchRetries,
	"PUT branchSession/startBranchSession":          noSingleBranchRetries,
}

// serveSeata handles the requests under SeataPrefix.
func (s *Server) serveSeata(w http.ResponseWriter, httpReq *http.Request) {
	endpoint := httpReq.Method + " " + strings.TrimPrefix(httpReq.URL.Path, SeataPrefix)
	queries := map[string]func(context.Context, url.Values) (any, error){
		"GET globalSession/query": s.seataSessions, "GET globalLock/query": s.seataLocks, "GET globalLock/check": s.seataCheckLock,
	}
	if handler := queries[endpoint]; handler != nil {
		if _, err := s.authorize(httpReq, operator.Read); err != nil {
			s.writeSeataResult(w, nil, err)
			return
		}
		if s.isFollower() {
			s.forwardToLeader(w, httpReq)
			return
		}
		value, err := handler(httpReq.Context(), httpReq.URL.Query())
		s.writeSeataResult(w, value, err)
		return
	}

	kind, isAction := seataActions[endpoint]
	refusal := seataRefusals[endpoint]
	if !isAction && refusal == "" {
		s.writeError(w, notFound("see "+Prefix+"openapi.json for what there is", "there is no such path"))
		return
	}
	who, err := s.authorize(httpReq, operator.Operate)
	if err != nil {
		s.writeSeataResult(w, nil, err)
		return
	}
	if refusal != "" {
		s.writeSeataResult(w, nil, errors.New(refusal))
		return
	}
	err = s.seataAct(httpReq, who, kind, strings.Contains(endpoint, "delete"))
	s.writeSeataResult(w, seataSingle{seataResult: seataOK}, err)
}

// writeSeataResult writes value, or err if it is not nil. Like Seata's coordinator, it reports an error in the body, with
// status 200. Only authentication and authorization failures keep their HTTP status.
func (s *Server) writeSeataResult(w http.ResponseWriter, value any, err error) {
	if err == nil {
		s.writeJSON(w, http.StatusOK, value)
		return
	}
	status := http.StatusOK
	if code := failureOf(err).status; code == http.StatusForbidden || code == http.StatusUnauthorized {
		status = code
	}
	s.writeJSON(w, status, seataSingle{seataResult: seataResult{"500", err.Error(), false}})
}

// seataAct performs the operator action for a request from Seata's console. isDelete
// is true for a request to delete a transaction or a branch. Qiao never deletes by
// force, so such a request fails if the transaction or branch still exists
// afterwards.
func (s *Server) seataAct(httpReq *http.Request, who accounts.Person, kind operator.Kind, isDelete bool) error {
	query := httpReq.URL.Query()
	action := operator.Action{Kind: kind, Reason: "asked for through Seata's console API"}
	q := &request{httpRequest: httpReq, user: who, remoteAddr: httpReq.RemoteAddr, xid: query.Get("xid"), body: &action}
	if kind == operator.Resolve {
		id, err := strconv.ParseInt(query.Get("branchId"), 10, 64)
		if err != nil {
			return badRequest("give branchId, a number", "the branch is not named")
		}
		action.Branch = id
	}
	answer, err := s.act(httpReq.Context(), q)
	if err != nil {
		return err
	}
	// The deletion of a branch is a Resolve, whose failure act has already reported.
	// The deletion of a transaction is a Retry, which may succeed without ending the
	// transaction.
	mustEnd := isDelete && kind != operator.Resolve
	if d, ok := answer.(operator.Details); ok && mustEnd && d.Phase != operator.Ended {
		return errors.New("the transaction has not ended: " + d.Reason + "; qiao tx show " + d.XID + " tells what can be done")
	}
	return nil
}

// seataMatch returns a predicate that filters transactions by Seata's query parameters. Most of the parameters match
// substrings.
func seataMatch(query url.Values) func(*storage.State) bool {
	status := query.Get("status")
	from, _ := strconv.ParseInt(query.Get("timeStart"), 10, 64)
	to, _ := strconv.ParseInt(query.Get("timeEnd"), 10, 64)
	return func(s *storage.State) bool {
		g := &s.Global
		textsMatch := strings.Contains(s.XID, query.Get("xid")) &&
			strings.Contains(g.ApplicationID, query.Get("applicationId")) &&
			strings.Contains(g.Name, query.Get("transactionName")) &&
			strings.Contains(g.Group, query.Get("vgroup"))
		if !textsMatch {
			return false
		}
		if status != "" && status != strconv.Itoa(int(txn.Status(s))) {
			return false
		}
		return g.BeganAt >= from && (to == 0 || g.BeganAt <= to)
	}
}

// seataList builds a page in Seata's format, from the items that emitItems produces for each transaction. Seata uses
// page numbers and a total instead of a cursor, so each request scans from the start. The pages and the total cover
// only as many transactions as one scan may examine.
func (s *Server) seataList(ctx context.Context, query url.Values, emitItems func(*storage.State, func(any))) (any, error) {
	pageNumber := parseIntAtLeast(query.Get("pageNum"), 1 /* minimum */, 1 /* fallback */)
	pageSize := min(parseIntAtLeast(query.Get("pageSize"), 1 /* minimum */, 20 /* fallback */), operator.MaxPage)
	page := seataPage{seataResult: seataOK, PageNum: pageNumber, CurrPage: pageNumber, PageSize: pageSize, Data: []any{}}
	next, err := s.scan(ctx, 0, func(state *storage.State) bool {
		emitItems(state, func(item any) {
			if page.Total/pageSize == pageNumber-1 { // the item is on the requested page
				page.Data = append(page.Data, item)
			}
			page.Total++
		})
		return true
	})
	if next != "" {
		page.Message = "there are more than were looked at: narrow the search, or ask " + Prefix
	}
	page.Pages = (page.Total + pageSize - 1) / pageSize
	return page, err
}

// parseIntAtLeast parses text as an integer. It returns fallback if text is invalid or less than minimum.
func parseIntAtLeast(text string, minimum, fallback int) int {
	if n, err := strconv.Atoi(text); err == nil && n >= minimum {
		return n
	}
	return fallback
}

func (s *Server) seataSessions(ctx context.Context, query url.Values) (any, error) {
	selects := seataMatch(query)
	return s.seataList(ctx, query, func(state *storage.State, add func(any)) {
		if selects(state) {
			add(seataSessionOf(state, query.Get("withBranch") == "true"))
		}
	})
}

func seataSessionOf(state *storage.State, withBranches bool) seataSession {
	g := &state.Global
	id := strconv.FormatInt(g.ID, 10)
	session := seataSession{
		XID: state.XID, TransactionID: id, Status: int(txn.Status(state)), Application: g.ApplicationID, Group: g.Group, Name: g.Name,
		Timeout: g.Timeout(), BeginTime: g.BeganAt, Created: g.BeganAt, Modified: g.BeganAt, Branches: []seataBranch{},
	}
	if !withBranches {
		return session
	}
	for i := range state.Branches {
		b := &state.Branches[i]
		session.Branches = append(session.Branches, seataBranch{
			XID: state.XID, TransactionID: id, BranchID: strconv.FormatInt(b.ID, 10), Resource: protocol.HideCredentials(b.ResourceID),
			Type: b.Type.String(), Status: int(b.Status), Client: b.ClientID, Created: b.RegisteredAt, Modified: b.RegisteredAt,
		})
	}
	return session
}

func (s *Server) seataLocks(ctx context.Context, query url.Values) (any, error) {
	selects := seataMatch(url.Values{"xid": query["xid"], "timeStart": query["timeStart"], "timeEnd": query["timeEnd"]})
	return s.seataList(ctx, query, func(state *storage.State, add func(any)) {
		id := strconv.FormatInt(state.Global.ID, 10)
		if !selects(state) || !strings.Contains(id, query.Get("transactionId")) {
			return
		}
		for i := range state.Branches {
			b := &state.Branches[i]
			branch := strconv.FormatInt(b.ID, 10)
			resource := protocol.HideCredentials(b.ResourceID)
			if !b.Locked || !strings.Contains(branch, query.Get("branchId")) || !strings.Contains(resource, query.Get("resourceId")) {
				continue
			}
			_ = storage.EachRow(b.LockKey, func(table, key string) error { // the lock key was validated before it was stored
				if strings.Contains(table, query.Get("tableName")) && (query.Get("pk") == "" || key == query.Get("pk")) {
					add(seataLock{
						XID: state.XID, TransactionID: id, BranchID: branch, Resource: resource, Table: table, Key: key,
						RowKey: string(storage.NewRowKey(resource, table, key)), Created: b.RegisteredAt, Modified: b.RegisteredAt,
					})
				}
				return nil
			})
		}
	})
}

// seataCheckLock reports whether a branch holds locks.
func (s *Server) seataCheckLock(ctx context.Context, query url.Values) (any, error) {
	state, err := s.loadTransaction(ctx, &request{xid: query.Get("xid")})
	if err != nil {
		return nil, err
	}
	id, _ := strconv.ParseInt(query.Get("branchId"), 10, 64)
	b := state.Branch(id)
	return seataSingle{seataOK, b != nil && countRows(b) > 0}, nil
}

package api

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/repairsql"
)

// repairSQL returns an SQL script that repairs dirty rollbacks. A dirty rollback is an AT rollback that stopped because
// another writer had changed its rows. The script is generated from the services' reports of those rows.
func (s *Server) repairSQL(ctx context.Context, q *request) (any, error) {
	var options operator.RepairOptions
	listParameters := map[string]*[]string{"amounts": &options.Amounts, "values": &options.Values}
	for name, list := range listParameters {
		if text := q.text(name); text != "" && json.Unmarshal([]byte(text), list) != nil {
			return nil, badRequest(`give a JSON array such as ["stock.count"]`, "the parameter "+name+" cannot be read")
		}
	}

	findReports := s.openReports
	if q.isTrue("audit") {
		findReports = s.auditReports
	}
	reports, more, err := findReports(ctx, q)
	if err != nil {
		return nil, err
	}
	reports = slices.DeleteFunc(reports, func(r repairsql.Report) bool {
		return q.text("resource") != "" && !sameResource(r.Resource, q.text("resource"))
	})

	var resources []string
	for _, r := range reports {
		resources = append(resources, r.Resource)
	}
	slices.Sort(resources)
	resources = slices.Compact(resources)
	if len(resources) > 1 {
		return nil, badRequest("choose one resource: "+strings.Join(resources, ", "), "a script is for one database, and these rows are in several")
	}

	repair := repairsql.Script(reports, options)
	repair.More = repair.More || more
	return repair, nil
}

// openReports returns the reports for the selected dirty rollbacks that are still
// open. Each transaction's latest report is followed by its earlier reports from the
// same database. An earlier script may have set the other writer's changes in those
// reports aside, and the new script must then apply them again.
func (s *Server) openReports(ctx context.Context, q *request) (reports []repairsql.Report, more bool, err error) {
	stuck, more, err := s.allStuck(ctx, q)
	if err != nil {
		return nil, false, err
	}
	recorded, err := s.recordedReports(ctx, "")
	if err != nil {
		return nil, false, err
	}
	pastByXID := map[string][]repairsql.Report{}
	for _, r := range recorded {
		pastByXID[r.XID] = append(pastByXID[r.XID], r)
	}

	for _, item := range stuck {
		state, err := s.cfg.Store.Load(ctx, item.XID)
		if err != nil {
			return nil, false, err
		}
		latest := coordinator.Differences(&state)
		if latest == nil && item.Problem.Table == "" { // not a dirty rollback
			continue
		}
		if latest == nil { // without a report, the script lists it for manual repair
			latest = &operator.BranchDifferences{Resource: item.Problem.Resource}
		}
		reports = append(reports, repairsql.Report{XID: item.XID, BranchDifferences: *latest})
		for _, r := range pastByXID[item.XID] {
			if r.Resource == latest.Resource && r.ID != latest.ID {
				reports = append(reports, r)
			}
		}
	}
	return reports, more, nil
}

// auditReports returns reports from the audit log only, so it also covers transactions that have ended.
func (s *Server) auditReports(ctx context.Context, q *request) (reports []repairsql.Report, more bool, err error) {
	for name := range q.query {
		if !slices.Contains([]string{"audit", "xid", "resource", "amounts", "values"}, name) {
			return nil, false, badRequest("select by xid or resource", "the audit record cannot be filtered by "+name)
		}
	}
	reports, err = s.recordedReports(ctx, q.text("xid"))
	return reports, false, err
}

// recordedReports returns the reports that the audit log holds for transaction x, or for all transactions if x is
// empty.
func (s *Server) recordedReports(ctx context.Context, x string) (reports []repairsql.Report, err error) {
	records, err := s.auditRecords(ctx, x)
	for _, r := range records {
		if r.Differences != nil {
			reports = append(reports, repairsql.Report{XID: r.XID, BranchDifferences: *r.Differences, Past: true})
		}
	}
	return reports, err
}

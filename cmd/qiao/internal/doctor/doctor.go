// Package doctor implements the checks of "qiao doctor". They examine running servers, a server's configuration file,
// and a service's database. No check changes anything.
//
// Start with [Run], which returns a list of [Finding] values for the command to print.
package doctor

import (
	"context"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/dbcheck"
	"github.com/qiao-tx/qiao/server/operator"
)

// Finding is one result of a check. It is a problem if OK is false, a note if OK is true and there is a Remedy, and
// otherwise a confirmation that all is well.
type Finding struct {
	Check string `json:"check"`
	OK    bool   `json:"ok"`
	// Found is a sentence that describes the problem or the healthy state.
	Found string `json:"found"`
	// Remedy says what to do about a problem, or how to see whether there is one.
	Remedy string `json:"remedy,omitempty"`
	// Table and Statements name the table and the kinds of statement that AT refuses, if the finding is about a
	// refusal.
	Table      string   `json:"table,omitempty"`
	Statements []string `json:"statements,omitempty"`
	// Examples are the latest reports of one kind of hazard, if the finding is about
	// hazards. A hazard is a sign that a transaction may not be atomic, such as a
	// write after the commit.
	Examples []operator.Hazard `json:"examples,omitempty"`
	// Records are the undo records or tries of lost transactions, which no coordinator will
	// commit or roll back.
	Records []dbcheck.Record `json:"records,omitempty"`
}

// Config selects the things to check.
type Config struct {
	// Server is the address of any node of the cluster, and Client is a client for that node. If they are unset, no
	// server is checked.
	Server string
	Client *operator.Client
	// OwnNode is the optional address of a node that is checked even if it is not a member of the cluster.
	OwnNode string
	// Connect returns a client of the node at an address.
	Connect func(address string) (*operator.Client, error)
	// File is a server's configuration file. It is optional.
	File string
	// Driver and DSN name a service's database. They are optional; the caller registers the driver.
	Driver, DSN string
	// TrustedTriggers is the service's datasource.Config.TrustedTriggers.
	TrustedTriggers string
	// IgnoreHazards lists the kinds of hazard that are not reported as problems. It may contain AllHazards.
	IgnoreHazards []string
	// Progress is called before each table of the database. It is optional.
	Progress func(done, all int)
	// RecordProgress is called before each transaction that has undo records is looked up. It is optional.
	RecordProgress func(done, all int)
}

// Run runs all checks for which cfg has the necessary input, and returns their findings.
func Run(ctx context.Context, cfg Config) []Finding {
	d := doctor{Config: cfg}
	if d.Server != "" {
		d.checkServers(ctx)
	}
	if d.File != "" {
		d.checkConfiguration()
	}
	if d.DSN != "" {
		d.checkDatabase(ctx)
	}
	return d.findings
}

// doctor collects the findings of one run.
type doctor struct {
	Config
	findings []Finding
	// nodes are the addresses of the cluster's nodes. It is nil if the server did not respond.
	nodes []string
}

// pass records that a check has passed.
func (d *doctor) pass(check, found string) {
	d.findings = append(d.findings, Finding{Check: check, OK: true, Found: found})
}

// note records a finding that may or may not be a problem. It does not make the command fail.
func (d *doctor) note(check, found, remedy string) {
	d.findings = append(d.findings, Finding{Check: check, OK: true, Found: found, Remedy: remedy})
}

// problem records a finding that makes the command fail.
func (d *doctor) problem(check, found, remedy string) {
	d.findings = append(d.findings, Finding{Check: check, Found: found, Remedy: remedy})
}

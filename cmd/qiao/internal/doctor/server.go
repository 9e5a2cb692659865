package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/server/operator"
)

// checkServers checks the server at d.Server, the other nodes that it lists, and the cluster's transactions.
func (d *doctor) checkServers(ctx context.Context) {
	o, ok := d.checkNode(ctx, d.Server)
	if !ok {
		return
	}
	d.checkAccounts(ctx)

	nodes := map[string][]string{o.Version: {d.Server}}
	for _, n := range o.Nodes {
		d.nodes = append(d.nodes, n.Address)
		switch {
		case n.Problem != "":
			d.problem("node "+n.Address, n.Problem, "start it if it does not run; otherwise see its log, and whether the nodes reach each other")
		case !n.Self:
			if other, ok := d.checkNode(ctx, n.Address); ok {
				nodes[other.Version] = append(nodes[other.Version], n.Address)
			}
		}
	}
	if d.OwnNode != "" && d.OwnNode != o.Node && !slices.Contains(d.nodes, d.OwnNode) {
		d.checkNode(ctx, d.OwnNode)
	}
	d.checkVersions(nodes)

	for _, w := range o.Warnings {
		d.problem(subjectOf(w), w.Found, w.Remedy)
	}
	for _, n := range o.Notices {
		d.note(subjectOf(n), n.Found, n.Remedy)
	}
	d.checkHazards(o.Hazards)

	stuck := d.checkStuck(ctx, &o)
	if o.Lingering > 0 {
		d.note("transactions", fmt.Sprintf("they take long, or a service hangs: %d have used up half of their time without a decision", o.Lingering),
			"`qiao tx list --stuck` shows how far each has come; `qiao doctor --dsn '…'` whether a service's database keeps it waiting")
	}
	if Leaderless(&o) {
		d.problem("cluster", "this node knows of no leader, without which nothing is decided, and nobody knows which transactions wait", leaderlessRemedy)
		return
	}
	if o.Open > 0 {
		d.checkSagas(ctx)
	}
	if !stuck {
		found := fmt.Sprintf("%d are open, and none waits for a service or an operator", o.Open)
		if o.Oldest != nil {
			found += fmt.Sprintf("; the oldest is %s old: `qiao tx show %s`", display.Since(o.Oldest.Began), o.Oldest.XID)
		}
		d.fine("transactions", found)
	}
	d.checkPresets(ctx)
}

// subjectOf returns the name of the check under which a server's warning or notice is reported.
func subjectOf(w operator.Warning) string {
	if w.Node == "" {
		return "services"
	}
	return "server " + w.Node
}

// leaderlessRemedy is the advice for a cluster without a leader.
const leaderlessRemedy = "start the nodes that do not answer: more than half of all have to be connected; docs/cluster.md says what to do if disks are lost"

// Leaderless reports whether an overview comes from a cluster node that knows of no leader.
func Leaderless(o *operator.Overview) bool {
	follows := func(n operator.Node) bool { return n.Role == "follower" }
	leads := func(n operator.Node) bool { return n.Role == "leader" }
	return slices.ContainsFunc(o.Nodes, follows) && !slices.ContainsFunc(o.Nodes, leads)
}

// checkAccounts reports whether the server requires a login. If it does not, the finding explains how to create the
// first account.
func (d *doctor) checkAccounts(ctx context.Context) {
	self, err := d.Client.Self(ctx)
	switch {
	case err != nil: // The server does not support accounts, or has a fault that another check reports.
	case self.Protected:
		d.fine("accounts", "people have to log in")
	default:
		d.fine("accounts", "there are none: anyone who reaches the server sees everything, and anyone logged in on its machine may act; `qiao account first --help` explains how to create the first")
	}
}

// overviewTimeout limits the wait for a server's overview. It must allow for the server itself waiting several seconds
// for other nodes and for its store.
const overviewTimeout = 10 * time.Second

// maxClockSkew is the largest difference between two machines' clocks that is not reported. Skew does not affect
// transaction timeouts, which a single machine decides, but it confuses people who compare logs.
const maxClockSkew = 2 * time.Second

// checkNode checks that one server responds, is ready, and has an accurate clock. It returns the server's overview, and
// whether the server responded.
func (d *doctor) checkNode(ctx context.Context, address string) (o operator.Overview, ok bool) {
	check := "server " + address
	c, err := d.Connect(address)
	if err != nil {
		d.problem(check, err.Error(), "correct --tls-ca-file, --tls-cert-file and --tls-key-file")
		return o, false
	}
	ctx, cancel := context.WithTimeout(ctx, overviewTimeout)
	defer cancel()
	asked := time.Now()
	o, err = c.Overview(ctx)
	err = certs.Explain(err)
	if err != nil {
		found, remedy := diagnose(err)
		d.problem(check, found, remedy)
		return o, false
	}
	took := time.Since(asked)
	// The server read its clock at some point during the request. Assume the midpoint, and allow for the uncertainty.
	ahead := o.Now.Sub(asked.Add(took / 2)).Round(time.Millisecond)
	if ahead.Abs() > maxClockSkew+took/2 {
		d.problem(check, fmt.Sprintf("its clock differs from this machine's by %s", ahead.Abs()), "synchronize the clocks of both machines, for example with chrony")
	}
	if o.Ready != "ok" {
		d.problem(check, "it is not ready: "+o.Ready, "wait if it has just started; otherwise see its log")
		return o, true
	}
	d.fine(check, "ready, version "+o.Version)
	return o, true
}

// checkVersions adds a note if the nodes run different versions. Mixed versions are normal during an upgrade, and
// otherwise mean that an upgrade was left unfinished.
func (d *doctor) checkVersions(nodes map[string][]string) {
	if len(nodes) < 2 {
		return
	}
	var versions []string
	for _, version := range slices.Sorted(maps.Keys(nodes)) {
		versions = append(versions, version+" ("+strings.Join(nodes[version], ", ")+")")
	}
	d.note("versions", "the servers run different versions: "+strings.Join(versions, "; "), "if no upgrade is going on, give all of them the same version")
}

// diagnose turns the error of a request to a server into a description and a remedy.
func diagnose(err error) (found, remedy string) {
	var tls *certs.Error
	var answered *operator.Error
	switch {
	case errors.As(err, &tls):
		return strings.TrimSuffix(err.Error(), "; "+tls.Remedy), tls.Remedy
	case errors.As(err, &answered):
		return answered.Message, answered.Remedy
	}
	return err.Error(), "start the server, or name another with --server"
}

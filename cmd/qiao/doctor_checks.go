package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/disk"
)

// askServer looks at a running server and, through it, at the others.
func (d *doctor) askServer(ctx context.Context) {
	o, ok := d.checkNode(ctx, d.server)
	if !ok {
		return
	}
	d.checkAccounts(ctx)
	nodes := map[string][]string{o.Version: {d.server}}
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
	d.checkVersions(nodes)
	for _, w := range o.Warnings {
		check := "services"
		if w.Node != "" {
			check = "server " + w.Node
		}
		d.problem(check, w.Found, w.Remedy)
	}
	for _, away := range o.Away {
		d.problem("services", fmt.Sprintf("%s has not carried out its orders for %s (transactions that wait: %d): %s", away.Resource, since(away.Since), away.Transactions, strings.TrimSpace(away.Reason)),
			"start or repair "+cmp.Or(away.Application, "the service that owns this resource")+"; `qiao tx show "+away.XID+"` tells more")
	}
	stuck := o.ForOperator+o.Blocking > 0 && d.checkStuck(ctx, &o)
	if o.Lingering > 0 {
		d.note("transactions", fmt.Sprintf("they take long, or a service hangs: %d have used up half of their time without a decision", o.Lingering),
			"`qiao tx list --stuck` shows how far each has come; `qiao doctor --dsn '…'` whether a service's database keeps it waiting")
	}
	if leaderless(&o) {
		d.problem("cluster", "this node knows of no leader, without which nothing is decided, and nobody knows which transactions wait", startMore)
		return
	}
	if len(o.Away) == 0 && !stuck {
		found := fmt.Sprintf("%d are open, and none waits for a service or an operator", o.Open)
		if o.Oldest != nil {
			found += fmt.Sprintf("; the oldest is %s old: `qiao tx show %s`", since(o.Oldest.Began), o.Oldest.XID)
		}
		d.fine("transactions", found)
	}
}

// startMore is what to do when nobody leads a cluster.
const startMore = "start the nodes that do not answer: more than half of all have to be connected; docs/cluster.md says what to do if disks are lost"

// leaderless tells whether a server is a node of a cluster and knows of none that leads.
func leaderless(o *operator.Overview) bool {
	follows := func(n operator.Node) bool { return n.Role == "follower" }
	leads := func(n operator.Node) bool { return n.Role == "leader" }
	return slices.ContainsFunc(o.Nodes, follows) && !slices.ContainsFunc(o.Nodes, leads)
}

// maxStuck is how many transactions doctor tells about one by one.
const maxStuck = 5

// checkStuck names the transactions that somebody has to end, and tells whether there are any. Those that wait for a service are told
// by the service.
func (d *doctor) checkStuck(ctx context.Context, o *operator.Overview) bool {
	page, err := collect(maxStuck, "", io.Discard, func(limit int, cursor string) (operator.Page[operator.Transaction], error) {
		page, err := d.Transactions(ctx, operator.Filter{Stuck: true, Limit: operator.MaxPage, Cursor: cursor})
		page.Items = slices.DeleteFunc(page.Items, func(t operator.Transaction) bool {
			return t.Lingers || t.Phase != operator.Waiting && t.Phase != operator.Open
		})
		page.Items = page.Items[:min(limit, len(page.Items))]
		return page, err
	})
	if err != nil {
		d.problem("transactions", err.Error(), "see the log of the server")
		return true
	}
	for i := range page.Items {
		t := &page.Items[i]
		reason, _, _ := strings.Cut(t.Reason, "\n")
		remedy := "`qiao tx show " + t.XID + "` says what to do"
		if t.Phase == operator.Open {
			remedy = "if " + orDash(t.Application) + " hangs or has died: `qiao tx rollback " + t.XID + " --reason '…'`; " +
				"if a service waits for a lock in its database: `qiao doctor --dsn '…'` names the session that has it"
		}
		d.problem("transaction "+t.XID, fmt.Sprintf("%s, begun %s ago: %s", t.Status, since(t.Began), shortened(reason, 400)), remedy)
	}
	// A shorter list has all: servers that share a store may count those for a while that others have put right.
	if more := o.ForOperator + o.Blocking - len(page.Items); more > 0 && len(page.Items) == maxStuck {
		d.problem("transactions", fmt.Sprintf("%d more wait for an operator, or keep others waiting", more), "`qiao tx list --stuck` lists all")
	}
	return len(page.Items) > 0
}

// checkAccounts tells whether people have to log in, and if not, how that begins.
func (d *doctor) checkAccounts(ctx context.Context) {
	self, err := d.Self(ctx)
	switch {
	case err != nil: // a server without accounts, or one that the next check is about
	case self.Protected:
		d.fine("accounts", "people have to log in")
	default:
		d.fine("accounts", "there are none: anyone who reaches the server sees everything, and anyone logged in on its machine may act; `qiao account first --help` explains how to create the first")
	}
}

// answersWithin is how long a server may take to tell how it is. It waits for others, and for its store, for some seconds itself.
const answersWithin = 10 * time.Second

// checkNode looks at one server: whether it answers, is ready, and has the right time.
func (d *doctor) checkNode(ctx context.Context, address string) (o operator.Overview, ok bool) {
	check := "server " + address
	c, err := d.connect(address)
	if err != nil {
		d.problem(check, err.Error(), "correct --tls-ca-file, --tls-cert-file and --tls-key-file")
		return o, false
	}
	ctx, cancel := context.WithTimeout(ctx, answersWithin)
	defer cancel()
	asked := time.Now()
	o, err = c.Overview(ctx)
	if err = certs.Explain(err); err != nil {
		found, remedy := explained(err)
		d.problem(check, found, remedy)
		return o, false
	}
	took := time.Since(asked)
	// The server looked at its clock at some moment while we waited.
	ahead := o.Now.Sub(asked.Add(took / 2)).Round(time.Millisecond)
	if ahead.Abs() > clocksDiffer+took/2 {
		d.problem(check, fmt.Sprintf("its clock differs from this machine's by %s", ahead.Abs()), "synchronize the clocks of both machines, for example with chrony")
	}
	if o.Ready != "ok" {
		d.problem(check, "it is not ready: "+o.Ready, "wait if it has just started; otherwise see its log")
		return o, true
	}
	d.fine(check, "ready, version "+o.Version)
	return o, true
}

// checkVersions takes the addresses of the nodes of each version. During an upgrade they differ; later it was left half done.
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

// explained tells why a server does not answer a question, and what to do.
func explained(err error) (found, remedy string) {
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

// askAsConfigured takes the address of the server, and its certificates, from its settings. What is wrong with them
// checkConfiguration says.
func (d *doctor) askAsConfigured() {
	loaded, err := config.Load(config.Sources{File: d.config, Environ: os.Environ()})
	if err != nil {
		return
	}
	cfg, err := daemon.ForCluster(loaded.Config, slog.New(slog.DiscardHandler))
	if err != nil {
		return
	}
	host, port, err := net.SplitHostPort(cfg.Listen)
	if err != nil || port == "0" {
		return
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	d.server = net.JoinHostPort(host, port)
	if cfg.TLS.On() && d.tls == (certs.Files{}) { // without authorities the certificate itself is one
		d.tls = certs.Files{CA: cmp.Or(cfg.TLS.CAFile, cfg.TLS.CertFile), Cert: cfg.TLS.CertFile, Key: cfg.TLS.KeyFile}
	}
}

// checkConfiguration reads a server's settings as the server would, and looks at its disk.
func (d *doctor) checkConfiguration() {
	loaded, err := config.Load(config.Sources{File: d.config, Environ: os.Environ()})
	if err != nil {
		d.problem("configuration", err.Error(), "correct the file; docs/configuration.md explains each setting")
		return
	}
	for _, warning := range loaded.Warnings {
		d.problem("configuration", warning, "correct the file, or the environment")
	}
	if len(loaded.Warnings) == 0 {
		d.fine("configuration", d.config+" is valid")
	}
	reserve := int64(loaded.DiskReserveMiB)
	dir := existing(loaded.Data)
	free, err := disk.FreeBytes(dir)
	switch free >>= 20; {
	case err != nil:
		d.problem("disk", fmt.Sprintf("the data directory %s cannot be examined: %v", loaded.Data, err), "run this command on the server's machine, as the server's user")
	case free < disk.NearReserve*reserve:
		d.problem("disk", fmt.Sprintf("%d MiB are free at %s; below %d MiB the server refuses new transactions", free, loaded.Data, reserve), daemon.MakeRoom)
	default:
		d.fine("disk", fmt.Sprintf("%d MiB are free at %s", free, loaded.Data))
	}
}

// existing is a directory, or the nearest one above it that exists.
func existing(dir string) string {
	for {
		if _, err := os.Stat(dir); err == nil || filepath.Dir(dir) == dir {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}

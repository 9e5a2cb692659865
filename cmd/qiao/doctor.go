package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/doctor"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/failover"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// doctorFlags are the flags of qiao doctor.
type doctorFlags struct {
	apiFlags
	driver, dsn     string
	trustedTriggers string
	ignoreHazards   []string
}

// errUnhealthy ends the command with a failure after it has printed its findings.
var errUnhealthy = errors.New("there are problems")

func newDoctorCommand() *cobra.Command {
	var d doctorFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Look for problems of servers, services and databases, and say what to do",
		Long: `doctor asks a running server, and through it the other nodes: whether they are ready,
whether their clocks agree, which services do not answer though transactions wait for
them, what waits for an operator, whether applications can read their open sagas, which hazards
were reported, and which Go services have no preset. With --config it checks a server's settings and
the disk of its data directory, and asks that server or its cluster; with --dsn, whether a service's database can take part
in AT transactions, which of its tables AT refuses, whether another cluster of coordinators uses it,
which of its undo records belong to transactions that the coordinator has lost, whether a crash or a fail-over can lose its commits,
whether messages of its outbox or sagas of its log are stuck, whether sagas have left steps in doubt or unread signals,
which of its sessions keep others waiting, and which prepared branches of XA nobody ends. It changes nothing, and fails if it finds a PROBLEM.
A NOTE is about what may be in order.`,
		Example: `  qiao doctor
  qiao doctor --config /etc/qiao/qiao.yaml
  qiao doctor --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'`,
		Args: noArguments,
		RunE: d.run,
	}
	d.flags(cmd.Flags())
	cmd.Flags().StringVar(&d.driver, "driver", "", "of --dsn: "+driverUsage)
	cmd.Flags().StringVar(&d.dsn, "dsn", "", "a service's `database`, as the service names it")
	cmd.Flags().StringVar(&d.trustedTriggers, "trusted-triggers", "", "the `names` in the service's Config.TrustedTriggers, separated by commas")
	cmd.Flags().StringSliceVar(&d.ignoreHazards, "ignore-hazards", nil, "the `kinds` of hazard that are only a NOTE, separated by commas, or all")
	return cmd
}

func (d *doctorFlags) run(cmd *cobra.Command, _ []string) error {
	for _, kind := range d.ignoreHazards {
		if kind != doctor.AllHazards && !slices.Contains(ext.HazardKinds(), ext.HazardKind(kind)) {
			return usageError{fmt.Errorf("--ignore-hazards %q: want %s, or some of %v", kind, doctor.AllHazards, ext.HazardKinds())}
		}
	}
	err := d.open(cmd.Flags())
	if errors.As(err, new(configError)) { // a finding, and no reason to check whatever runs at the default address
		err = nil
		if namesServer(cmd.Flags()) {
			d.Client, err = d.connect(d.server)
		}
	}
	if err == nil && d.dsn != "" {
		d.driver = cmp.Or(d.driver, defaultDriver(d.dsn))
		err = cmp.Or(checkDatabase(d.driver, d.dsn), existingFile(d.driver, d.dsn))
	}
	if err != nil {
		return err
	}
	return d.report(cmd.OutOrStdout(), doctor.Run(cmd.Context(), doctor.Config{
		Server: d.chooseServer(cmd.Context()), OwnNode: d.ownNode, Client: d.Client, Connect: d.connect, File: d.config,
		Driver: d.driver, DSN: d.dsn, TrustedTriggers: d.trustedTriggers, IgnoreHazards: d.ignoreHazards,
		Progress: countProgress(cmd.ErrOrStderr(), "checking tables"), RecordProgress: countProgress(cmd.ErrOrStderr(), checkingRecords),
	}))
}

// chooseServer returns the server of the list that is asked, so that findings name it; the whole list if none answers.
func (d *doctorFlags) chooseServer(ctx context.Context) string {
	if d.Client == nil {
		return ""
	}
	if list, ok := d.HTTP.Transport.(*failover.Transport); ok {
		if i, err := list.Choose(ctx, ""); err == nil {
			return splitServers(d.server)[i]
		}
	}
	return d.server
}

const checkingRecords = "asking for the transactions in undo_log"

// countProgress prints a line for every 500 items, or for every twentieth of very many.
func countProgress(out io.Writer, activity string) func(done, all int) {
	return func(done, all int) {
		step := 500 * max(1, all/10_000)
		if all > step && done%step == 0 {
			fmt.Fprintf(out, "%s: %d of %d\n", activity, done, all)
		}
	}
}

func (d *doctorFlags) report(out io.Writer, findings []doctor.Finding) error {
	healthy := true
	for _, f := range findings {
		healthy = healthy && f.OK
	}
	if d.asJSON {
		if err := json.NewEncoder(out).Encode(map[string]any{"healthy": healthy, "findings": findings}); err != nil {
			return err
		}
	} else {
		for _, f := range findings {
			mark := "ok      "
			switch {
			case !f.OK:
				mark = "PROBLEM "
			case f.Remedy != "":
				mark = "NOTE    "
			}
			fmt.Fprintf(out, "%s%s: %s\n", mark, display.Escape(f.Check), display.Escape(f.Found))
			for _, e := range f.Examples {
				fmt.Fprintf(out, "        %s %s %s: %s\n", e.At.Format(time.RFC3339),
					display.Escape(cmp.Or(e.Application, "-")), display.Escape(cmp.Or(e.XID, "-")), display.Escape(e.Cause))
				printSubject(out, "            ", &e.HazardSubject)
			}
			for _, r := range f.Records {
				fmt.Fprintf(out, "        %s %s branch %d: %s\n", display.Escape(r.Written), display.Escape(r.XID), r.Branch, display.Escape(statusText(r)))
			}
			if f.Remedy != "" {
				fmt.Fprintf(out, "        → %s\n", display.Escape(f.Remedy))
			}
		}
	}
	if !healthy {
		return errUnhealthy
	}
	return nil
}

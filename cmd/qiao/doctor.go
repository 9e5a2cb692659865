package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/server/config"
)

// finding is what one check of qiao doctor says.
type finding struct {
	Check string `json:"check"`
	OK    bool   `json:"ok"`
	// Found is a sentence: the problem, or what is in order.
	Found string `json:"found"`
	// Remedy says what to do about a problem, or how to see whether there is one.
	Remedy string `json:"remedy,omitempty"`
}

// doctor runs the checks that its flags allow.
type doctor struct {
	asking
	config      string
	driver, dsn string
	findings    []finding
	// nodes are the addresses of the cluster's nodes; nil if the server does not answer.
	nodes []string
}

// errUnhealthy ends the command with a failure after it has printed its findings.
var errUnhealthy = errors.New("there are problems")

func newDoctorCommand() *cobra.Command {
	var d doctor
	cmd := askingCommand(&d.asking, &cobra.Command{
		Use:   "doctor",
		Short: "Look for problems of servers, services and databases, and say what to do",
		Long: `doctor asks a running server, and through it the other nodes: whether they are ready,
whether their clocks agree, which services do not answer though transactions wait for
them, and what waits for an operator. With --config it checks a server's settings and
the disk of its data directory, and asks that server; with --dsn, whether a service's database can take part
in AT transactions, which of its tables AT refuses, whether another cluster of coordinators uses it,
which of its sessions keep others waiting, and which prepared branches of XA nobody ends. It changes nothing, and fails if it finds a PROBLEM.
A NOTE is about what may be in order.`,
		Example: `  qiao doctor
  qiao doctor --config /etc/qiao/qiao.yaml
  qiao doctor --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'`,
	}, func(ctx context.Context, out io.Writer, _ []string) error {
		if d.dsn != "" {
			if err := cmp.Or(checkDatabase(d.driver, d.dsn), existingFile(d.driver, d.dsn)); err != nil {
				return err
			}
		}
		d.askServer(ctx)
		if d.config != "" {
			d.checkConfiguration()
		}
		if d.dsn != "" {
			d.checkDatabase(ctx)
		}
		return d.report(out)
	})
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		if d.config != "" && !cmd.Flags().Changed("server") && os.Getenv(config.ServerEnv) == "" {
			d.askAsConfigured()
		}
	}
	cmd.Flags().StringVar(&d.config, "config", "", "the `file` with a server's settings, on the server's machine; without --server it tells which server to ask, too")
	cmd.Flags().StringVar(&d.driver, "driver", "mysql", "of --dsn: mysql (MariaDB too), pgx (PostgreSQL) or sqlite")
	cmd.Flags().StringVar(&d.dsn, "dsn", "", "a service's `database`, as the service names it")
	return cmd
}

func (d *doctor) fine(check, found string) {
	d.findings = append(d.findings, finding{Check: check, OK: true, Found: found})
}

// note is for what may be in order, and may be a problem.
func (d *doctor) note(check, found, remedy string) {
	d.findings = append(d.findings, finding{Check: check, OK: true, Found: found, Remedy: remedy})
}

func (d *doctor) problem(check, found, remedy string) {
	d.findings = append(d.findings, finding{Check: check, Found: found, Remedy: remedy})
}

func (d *doctor) report(out io.Writer) error {
	healthy := true
	for _, f := range d.findings {
		healthy = healthy && f.OK
	}
	if d.asJSON {
		if err := json.NewEncoder(out).Encode(map[string]any{"healthy": healthy, "findings": d.findings}); err != nil {
			return err
		}
	} else {
		for _, f := range d.findings {
			mark := "ok      "
			switch {
			case !f.OK:
				mark = "PROBLEM "
			case f.Remedy != "":
				mark = "NOTE    "
			}
			fmt.Fprintf(out, "%s%s: %s\n", mark, visible(f.Check), visible(f.Found))
			if f.Remedy != "" {
				fmt.Fprintf(out, "        → %s\n", visible(f.Remedy))
			}
		}
	}
	if !healthy {
		return errUnhealthy
	}
	return nil
}

// clocksDiffer is by how much the clocks of two machines may differ without being reported. The
// decision about a time-out is that of one machine, but what people read in logs is not.
const clocksDiffer = 2 * time.Second

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/bounded"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/statelang"
)

func newSagaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "saga",
		Short: "List sagas, stop their retries, and check, draw and run state machines",
		Long: `saga has two groups of commands. list, stop, settle and tables work on the saga log in a
service's database, and need no coordinator: list shows the sagas, stop ends the retries
of a failed compensation, and settle closes an ended saga's open questions. validate,
graph and run work with state machines in Seata's JSON language, including those that
Seata's designer saves. See docs/state-machines.md.`,
		Example: `  qiao saga list --driver sqlite --dsn saga.db --state undo-failed
  qiao saga stop 019b7502c3a81f4e6d20b95c7a --driver sqlite --dsn saga.db
  qiao saga validate order.json
  qiao saga graph order.json -o order.svg
  qiao saga run order.json --params '{"count": 2}' --fail balance.reduce=NoMoney`,
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newSagaValidateCommand(), newSagaGraphCommand(), newSagaRunCommand(), newSagaTablesCommand(),
		newSagaListCommand(), newSagaStopCommand(), newSagaSettleCommand())
	return cmd
}

// requireSagaFiles is an argument validator that requires at least one file name.
func requireSagaFiles(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return usageError{errors.New("name a file with a state machine, or - for standard input")}
	}
	return nil
}

// readMachine parses the state machine definition in the named file, or in the reader in if name is "-". It also
// compiles the machine, to find errors in its expressions. If only the compilation fails, it returns the machine
// together with the error.
func readMachine(name string, in io.Reader) (*statelang.Machine, error) {
	var text []byte
	var err error
	if name == "-" {
		text, err = io.ReadAll(bounded.Text.Reader("standard input", in))
	} else {
		text, err = bounded.Text.ReadFile(name)
	}
	if err != nil {
		return nil, err
	}
	m, err := statelang.Parse(text)
	if err != nil {
		return nil, err
	}
	_, err = machine.Compile(m)
	return m, err
}

// sagaReport is the result of "qiao saga validate" for one file.
type sagaReport struct {
	File     string        `json:"file"`
	Machine  string        `json:"machine,omitempty"`
	States   int           `json:"states"`
	Valid    bool          `json:"valid"`
	Problems []sagaProblem `json:"problems"`
	Warnings []sagaProblem `json:"warnings"`
}

// sagaProblem is a statelang.Problem with JSON field names.
type sagaProblem struct {
	Path   string `json:"path"`
	Line   int    `json:"line,omitempty"`
	Column int    `json:"column,omitempty"`
	Text   string `json:"text"`
}

// toSagaProblems converts problems for a report. The result is never nil, so that JSON shows an empty list as [].
func toSagaProblems(problems []statelang.Problem) []sagaProblem {
	all := []sagaProblem{}
	for _, p := range problems {
		all = append(all, sagaProblem(p))
	}
	return all
}

func newSagaValidateCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "validate FILE...",
		Short: "Check state machines, and report each error with its JSON path",
		Long: `validate checks state machines, and reports every error: invalid JSON, references to
missing states, endless loops, and invalid expressions. Each report has the file, line,
column and JSON path. A warning marks a likely mistake, such as an unused key or ^ in
a script.`,
		Example: `  qiao saga validate order.json payment.json
  qiao saga validate --json *.json | jq 'select(.valid | not)'`,
		Args: requireSagaFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			invalidCount := 0
			for _, name := range args {
				r, err := validateSaga(name, cmd.InOrStdin())
				if err != nil {
					return err
				}
				if !r.Valid {
					invalidCount++
				}
				if err := r.write(cmd.OutOrStdout(), asJSON); err != nil {
					return err
				}
			}
			if invalidCount > 0 {
				return fmt.Errorf("%d of %d state machines have mistakes", invalidCount, len(args))
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object for each file")
	return cmd
}

// validateSaga checks one file. Mistakes in the definition go into the report. An error is returned for other failures,
// such as an unreadable file.
func validateSaga(name string, in io.Reader) (*sagaReport, error) {
	r := &sagaReport{File: name, Problems: []sagaProblem{}, Warnings: []sagaProblem{}}
	m, err := readMachine(name, in)
	var mistakes *statelang.Error
	switch {
	case errors.As(err, &mistakes):
		r.Problems = toSagaProblems(mistakes.Problems)
	case err != nil:
		return nil, err
	}
	if m != nil {
		r.Machine = m.Name
		r.States = len(m.Order)
		r.Warnings = toSagaProblems(m.Warnings)
	}
	r.Valid = err == nil
	return r, nil
}

func (r *sagaReport) write(out io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(out).Encode(r)
	}
	for _, p := range r.Problems {
		if _, err := fmt.Fprintf(out, "%s:%s\n", r.File, problemLine(p)); err != nil {
			return err
		}
	}
	for _, p := range r.Warnings {
		if _, err := fmt.Fprintf(out, "%s:%s (warning)\n", r.File, problemLine(p)); err != nil {
			return err
		}
	}
	if !r.Valid {
		return nil
	}
	_, err := fmt.Fprintf(out, "%s: ok: %s, %d states\n", r.File, r.Machine, r.States)
	return err
}

// problemLine formats p to follow "FILE:". If p has no line number, the text starts with a space.
func problemLine(p sagaProblem) string {
	if p.Line == 0 {
		return " " + statelang.Problem(p).String()
	}
	return statelang.Problem(p).String()
}

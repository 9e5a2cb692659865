package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/actiongen"
	"github.com/qiao-tx/qiao/internal/bounded"
)

// genFlags holds the flags of "qiao gen tcc".
type genFlags struct {
	options actiongen.Options
	outFile string
	check   bool
	asJSON  bool
}

func newGenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "gen",
		Short:   "Generate Go code for TCC actions",
		Example: `  qiao gen tcc stock.go`,
		Args:    rejectUnknownSubcommand,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newGenTCCCommand())
	return cmd
}

func newGenTCCCommand() *cobra.Command {
	var f genFlags
	cmd := &cobra.Command{
		Use:   "tcc [FILE]",
		Short: "Generate TCC actions and compensated calls from an annotated Go interface",
		Long: `gen tcc generates code for the annotated methods of the interfaces in a Go file. The
generated file registers the methods, and calls them as branches of global
transactions. Without FILE, it reads $GOFILE, which go generate sets. For example:

  type Stock interface {
  	// Reserve sets pieces aside.
  	//qiao:tcc name=stock-reserve confirm=Take cancel=GiveBack timeout=5s attempts=3
  	Reserve(ctx context.Context, item string, count int) error
  	Take(ctx context.Context, item string, count int) error
  	GiveBack(ctx context.Context, item string, count int) error

  	//qiao:compensation name=stock-order compensate=CancelOrder
  	Order(ctx context.Context, order Order) (string, error)
  	CancelOrder(ctx context.Context, order Order) error
  }

With --setup, this generates SetupStock(ctx, q, stock), which returns a StockActions with the
methods Reserve and Order. Without it, you get only RegisterStock, for package client.
An annotation takes these keys:

  name                                    the name of the action
  confirm, cancel                         the methods that finish a TCC action
  compensate                              the method that undoes a compensated call
  try-timeout, call-timeout               the timeout of phase one (the annotated method)
  timeout, attempts, wait, give-up-after  the timeout and retries of phase two

Methods that take tx *sql.Tx after ctx are fenced: each phase runs at most once. The
Setup function then also takes their database, and creates the fence's table in it.`,
		Example: `  //go:generate qiao gen tcc --setup
  qiao gen tcc --setup stock.go          # writes stock_tcc.go
  qiao gen tcc --setup --check stock.go  # fails when stock_tcc.go is stale`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usageError{fmt.Errorf("%s takes one file; run it for each, or by go generate", cmd.CommandPath())}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			file := os.Getenv("GOFILE")
			if len(args) == 1 {
				file = args[0]
			}
			if file == "" {
				return usageError{errors.New("name a Go file, or run it by go generate, which sets $GOFILE")}
			}
			return f.run(file, cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.options.Setup, "setup", false, "also generate a Setup function that takes a *qiao.App")
	flags.StringVar(&f.options.Only, "type", "", "generate code only for this `interface`")
	flags.StringVar(&f.outFile, "out", "", "the `file` to write, or - for standard output (default: stock_tcc.go for stock.go)")
	flags.BoolVar(&f.check, "check", false, "write nothing, and fail if the generated file is out of date")
	flags.BoolVar(&f.asJSON, "json", false, "print the result, or the errors in the source, as one JSON object")
	return cmd
}

// genReport is the output of "qiao gen tcc --json".
type genReport struct {
	File    string             `json:"file,omitempty"`
	Changed bool               `json:"changed"`
	Actions []actiongen.Action `json:"actions,omitempty"`
	Errors  actiongen.Problems `json:"errors,omitempty"`
}

// run generates the code for a source file, and writes it to the destination that --out selects.
func (f *genFlags) run(file string, out io.Writer) error {
	text, err := bounded.Source.ReadFile(file)
	if err != nil {
		return err
	}
	generated, err := actiongen.Generate(file, text, f.options)
	var problems actiongen.Problems
	if errors.As(err, &problems) && f.asJSON {
		return errors.Join(printJSON(out, genReport{Errors: problems}), fmt.Errorf("%s: %d problems", file, len(problems)))
	}
	if err != nil {
		return err
	}
	target := f.outFile
	switch target {
	case "":
		target = strings.TrimSuffix(file, ".go") + "_tcc.go"
	case "-":
		_, err := out.Write(generated.Code)
		return err
	}
	if filepath.Clean(target) == filepath.Clean(file) {
		return usageError{fmt.Errorf("--out %s is the source itself", target)}
	}
	return f.write(target, generated, out)
}

// write saves the generated code to target if it differs from the file's current content, and reports the result to
// out. With --check, write changes nothing, and returns an error if the content differs.
func (f *genFlags) write(target string, generated *actiongen.Result, out io.Writer) error {
	current, err := bounded.Source.ReadFile(target)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	changed := !bytes.Equal(current, generated.Code)

	var updateErr error
	switch {
	case changed && f.check:
		updateErr = fmt.Errorf("%s is stale: run qiao gen tcc", target)
	case changed:
		updateErr = os.WriteFile(target, generated.Code, 0o644)
	}

	if f.asJSON {
		return errors.Join(updateErr, printJSON(out, genReport{File: target, Changed: changed, Actions: generated.Actions}))
	}
	if updateErr != nil {
		return updateErr
	}
	_, err = fmt.Fprintf(out, "%s: %d actions\n", target, len(generated.Actions))
	return err
}

func printJSON(out io.Writer, v any) error {
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(v)
}

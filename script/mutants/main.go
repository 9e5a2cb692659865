package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// workerCount is how many mutants are built and run at once.
const workerCount = 2

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		stop()
		os.Exit(1)
	}
}

// run tests the mutants whose names contain one of the words, or all mutants if there are no words. It prints a table
// of the results, and returns an error that names the mutants that were not caught.
func run(ctx context.Context, words []string, out io.Writer) error {
	all, err := loadMutants()
	if err != nil {
		return err
	}
	chosen := filterByName(all, words)
	if len(chosen) == 0 {
		return fmt.Errorf("no mutant's name contains %q", words)
	}
	root, err := moduleRoot(ctx)
	if err != nil {
		return err
	}
	for _, m := range chosen {
		// Check first that every mutant still applies. A full run takes an hour, so an outdated list should fail at
		// once.
		if _, err := m.mutatedSource(root); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "mutants-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &builder{root: root, dir: dir}
	began := time.Now()
	verdicts, err := testMutants(ctx, b, chosen, out)
	return errors.Join(err, report(out, chosen, verdicts, time.Since(began)))
}

// filterByName returns the mutants whose names contain one of the words, or all mutants if there are no words.
func filterByName(all []mutant, words []string) []mutant {
	if len(words) == 0 {
		return all
	}
	var chosen []mutant
	for _, m := range all {
		for _, w := range words {
			if strings.Contains(m.name, w) {
				chosen = append(chosen, m)
				break
			}
		}
	}
	return chosen
}

func moduleRoot(ctx context.Context) (string, error) {
	mod, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(mod))), nil
}

// testMutants tests the mutants on several workers, and prints a line as each mutant finishes. The verdicts are in the order
// of mutants.
func testMutants(ctx context.Context, b *builder, mutants []mutant, out io.Writer) ([]verdict, error) {
	verdicts := make([]verdict, len(mutants))
	indexes := make(chan int)
	var workers sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	tried := 0
	for range workerCount {
		workers.Go(func() {
			for i := range indexes {
				v, err := b.testMutant(ctx, i, &mutants[i])
				mu.Lock()
				if err != nil {
					errs = append(errs, err)
					// Show only the first line of the cause. The full error is returned at the end.
					cause := cmp.Or(errors.Unwrap(err), err)
					v.detail, _, _ = strings.Cut(fmt.Sprint("NO VERDICT: ", cause), "\n")
				}
				verdicts[i] = v
				tried++
				fmt.Fprintf(out, "%2d/%d %5.1f s  %s: %.100s\n", tried, len(mutants), v.took.Seconds(), mutants[i].name, v.detail)
				mu.Unlock()
			}
		})
	}
	for i := range mutants {
		if ctx.Err() != nil {
			break
		}
		indexes <- i
	}
	close(indexes)
	workers.Wait()
	return verdicts, errors.Join(append(errs, ctx.Err())...)
}

// report prints the table of results. It returns an error if a mutant was not caught.
func report(out io.Writer, mutants []mutant, verdicts []verdict, took time.Duration) error {
	fmt.Fprintln(out)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "mistake\tin\tsuite\tcaught by")
	var survivors []string
	for i, m := range mutants {
		if !verdicts[i].caught {
			survivors = append(survivors, m.name)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%.70s\n", m.name, m.file, strings.Join(m.suite, " "), verdicts[i].detail)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(out, "\n%d of %d caught in %s\n", len(mutants)-len(survivors), len(mutants), took.Round(time.Second))
	if len(survivors) > 0 {
		return fmt.Errorf("not caught: %s", strings.Join(survivors, "; "))
	}
	return nil
}

package actiongen_test

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/actiongen"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var rewrite = flag.Bool("rewrite", false, "write what is generated into testdata")

// golden compares text with the content of a golden file. If the rewrite flag is set, it first writes text to the file.
func golden(t *testing.T, file string, text []byte) {
	t.Helper()
	if *rewrite {
		require.NoError(t, os.WriteFile(file, text, 0o644))
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.Equal(t, string(want), string(text))
}

// The generated code must match the golden files in testdata, and must pass go vet.
func TestGeneratedCode(t *testing.T) {
	sources, err := filepath.Glob("testdata/ok/*/*.go")
	require.NoError(t, err)
	packages := make(map[string]bool)
	for _, source := range sources {
		if strings.HasSuffix(source, "_tcc.go") {
			continue
		}
		t.Run(filepath.Base(source), func(t *testing.T) {
			text, err := os.ReadFile(source)
			require.NoError(t, err)
			opts := actiongen.Options{Setup: strings.Contains(string(text), "//go:generate qiao gen tcc --setup\n")}
			made, err := actiongen.Generate(source, text, opts)
			require.NoError(t, err)
			golden(t, strings.TrimSuffix(source, ".go")+"_tcc.go", made.Code)
		})
		packages["./"+filepath.ToSlash(filepath.Dir(source))] = true
	}
	args := []string{"vet"}
	testenv.UsesTree()
	for p := range packages {
		args = append(args, p)
	}
	out, err := exec.Command("go", args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

func TestActionsAreReported(t *testing.T) {
	text, err := os.ReadFile("testdata/ok/fenced/fenced.go")
	require.NoError(t, err)
	made, err := actiongen.Generate("fenced.go", text, actiongen.Options{Only: "Account"})
	require.NoError(t, err)
	assert.Equal(t, []actiongen.Action{
		{Kind: "tcc", Name: "debit", Interface: "Account", Method: "Freeze", Fenced: true},
		{Kind: "compensation", Name: "bonus", Interface: "Account", Method: "Bonus", Fenced: true},
	}, made.Actions)
	_, err = actiongen.Generate("fenced.go", text, actiongen.Options{Only: "Other"})
	assert.ErrorContains(t, err, "there is no interface Other")
}

// One run reports all mistakes in a file, each with its line number.
func TestProblems(t *testing.T) {
	sources, err := filepath.Glob("testdata/bad/*.go")
	require.NoError(t, err)
	for _, source := range sources {
		t.Run(filepath.Base(source), func(t *testing.T) {
			text, err := os.ReadFile(source)
			require.NoError(t, err)
			_, err = actiongen.Generate(filepath.Base(source), text, actiongen.Options{})
			var problems actiongen.Problems
			require.ErrorAs(t, err, &problems)
			golden(t, strings.TrimSuffix(source, ".go")+".txt", []byte(problems.Error()+"\n"))
		})
	}
}

// For any input, the generator must return either code that parses or an error of type Problems.
func FuzzGenerate(f *testing.F) {
	for _, pattern := range []string{"testdata/ok/*/*.go", "testdata/bad/*.go"} {
		files, err := filepath.Glob(pattern)
		require.NoError(f, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(f, err)
			f.Add(string(text))
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, err := actiongen.Generate("f.go", []byte(text), actiongen.Options{})
		if err != nil {
			require.ErrorAs(t, err, new(actiongen.Problems))
		}
	})
}

// A phase-two method that declares the same parameters in another order receives its arguments by name. If they were
// passed by position, the payer and the payee would be swapped.
func TestParametersInAnotherOrder(t *testing.T) {
	made, err := actiongen.Generate("bank.go", []byte(`package bank
		import "context"
		type Bank interface {
			//qiao:tcc name=transfer confirm=Confirm cancel=Cancel
			Transfer(ctx context.Context, from, to string, sum int) error
			Confirm(ctx context.Context, payer, from string, sum int) error
			Cancel(ctx context.Context, to, from string, sum int) error
		}`), actiongen.Options{})
	require.NoError(t, err)
	assert.Contains(t, string(made.Code), "return s.Transfer(ctx, arg.From, arg.To, arg.Sum)")
	assert.Contains(t, string(made.Code), "return s.Confirm(ctx, arg.From, arg.To, arg.Sum)", "names that do not match count for nothing")
	assert.Contains(t, string(made.Code), "return s.Cancel(ctx, arg.To, arg.From, arg.Sum)")
}

func TestTheImportNameQiaoIsReservedOnlyForSetup(t *testing.T) {
	source := []byte(`package p
		import ("context"; qiao "example.com/shop/model")
		type Stock interface {
			//qiao:tcc name=stock confirm=Take cancel=Release
			Reserve(ctx context.Context, item qiao.Item) error
			Take(ctx context.Context, item qiao.Item) error
			Release(ctx context.Context, item qiao.Item) error
		}`)
	made, err := actiongen.Generate("p.go", source, actiongen.Options{})
	require.NoError(t, err)
	assert.Contains(t, string(made.Code), `qiao "example.com/shop/model"`)
	_, err = actiongen.Generate("p.go", source, actiongen.Options{Setup: true})
	assert.ErrorContains(t, err, "give it another name")
}

package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// fence is a block of Go in a page.
var fence = regexp.MustCompile("(?ms)^```go[^\n]*\n(.*?)^```$")

// programs are the blocks of a page that are whole files: they begin with their package.
func programs(page string) (found []string) {
	for _, block := range fence.FindAllStringSubmatch(page, -1) {
		if strings.HasPrefix(block[1], "package ") {
			found = append(found, block[1])
		}
	}
	return found
}

// A program that README.md or docs/ shows whole compiles as it stands in a module of its own.
func TestProgramsInDocsCompile(t *testing.T) {
	testenv.Integration(t)
	pages, err := filepath.Glob(filepath.Join(root, "docs", "*.md"))
	require.NoError(t, err)
	for _, page := range append(pages, filepath.Join(root, "README.md")) {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, program := range programs(string(text)) {
			require.NoError(t, compiles(t, program), "%s:\n%s", page, program)
		}
	}
}

// The check itself tells a program that compiles from one that lacks an import.
func TestProgramsAreToldFromFragments(t *testing.T) {
	testenv.Integration(t)
	page := "```go\nx := 1\n```\n\n```go\npackage main\n\nimport _ \"" + module + "/tm\"\n\nfunc main() {}\n```\n" +
		"```go\npackage main\n\nfunc main() { tm.Run() }\n```\n"
	found := programs(page)
	require.Len(t, found, 2)
	require.NoError(t, compiles(t, found[0]))
	require.ErrorContains(t, compiles(t, found[1]), "undefined: tm")
}

// compiles checks the types of a program, as a user's compiler does.
func compiles(t *testing.T, program string) error {
	vet := exec.Command("go", "vet", "-mod=mod", ".")
	testenv.UsesTree()
	vet.Dir = service(t, program)
	vet.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off")
	out, err := vet.CombinedOutput()
	if err != nil {
		return &complaint{string(out)}
	}
	return nil
}

type complaint struct{ text string }

func (c *complaint) Error() string { return c.text }

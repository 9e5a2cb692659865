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

// goCodeBlock matches a fenced block of Go code in a Markdown page.
var goCodeBlock = regexp.MustCompile("(?ms)^```go[^\n]*\n(.*?)^```$")

// programs returns the code blocks of a page that are complete files, which means that they begin with a package
// clause.
func programs(page string) (found []string) {
	for _, block := range goCodeBlock.FindAllStringSubmatch(page, -1) {
		if strings.HasPrefix(block[1], "package ") {
			found = append(found, block[1])
		}
	}
	return found
}

// Every complete program in README.md or docs/ must compile unchanged in a separate module.
func TestProgramsInDocsCompile(t *testing.T) {
	testenv.Integration(t)
	pages, err := filepath.Glob(filepath.Join(root, "docs", "*.md"))
	require.NoError(t, err)
	for _, page := range append(pages, filepath.Join(root, "README.md")) {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, program := range programs(string(text)) {
			require.NoError(t, typeCheck(t, program), "%s:\n%s", page, program)
		}
	}
}

// This tests the check itself. It must skip fragments, accept a valid program, and reject a program that lacks an
// import.
func TestProgramsAreToldFromFragments(t *testing.T) {
	testenv.Integration(t)
	page := "```go\nx := 1\n```\n\n```go\npackage main\n\nimport _ \"" + module + "/tm\"\n\nfunc main() {}\n```\n" +
		"```go\npackage main\n\nfunc main() { tm.Run() }\n```\n"
	found := programs(page)
	require.Len(t, found, 2)
	require.NoError(t, typeCheck(t, found[0]))
	require.ErrorContains(t, typeCheck(t, found[1]), "undefined: tm")
}

// typeCheck type-checks a program in a separate module, as a user's compiler would.
func typeCheck(t *testing.T, program string) error {
	vet := exec.Command("go", "vet", "-mod=mod", ".")
	testenv.UsesTree()
	vet.Dir = writeServiceModule(t, program)
	vet.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off")
	out, err := vet.CombinedOutput()
	if err != nil {
		return &complaint{string(out)}
	}
	return nil
}

type complaint struct{ text string }

func (c *complaint) Error() string { return c.text }

package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// goProgram compiles the main package in the root of a Go module, and caches the result. The first call takes several
// minutes. The returned directory contains the executable, called name, and a symbolic link "source" to the module's
// files.
//
// If the module's go.mod has replace directives, the caller must repeat them in replace, each as OLD=NEW@VERSION. This
// is needed because Go applies only the directives of the main module.
func goProgram(name, module, version string, replace ...string) (dir string, err error) {
	return Cached(name, []byte(module+version+strings.Join(replace, " ")), func(dir string) error {
		steps := [][]string{{"mod", "init", "tests"}}
		for _, r := range replace {
			steps = append(steps, []string{"mod", "edit", "-replace", r})
		}
		steps = append(steps, []string{"get", "-tool", module + "@" + version}, []string{"build", "-o", name, module})
		for _, step := range steps {
			if _, err := runGo(dir, step...); err != nil {
				return err
			}
		}
		source, err := runGo(dir, "list", "-m", "-f", "{{.Dir}}", module)
		if err != nil {
			return err
		}
		return os.Symlink(source, filepath.Join(dir, "source"))
	})
}

// goCommand compiles the main package in a subdirectory of a Go module, caches the executable, and returns its path.
func goCommand(t testing.TB, module, version, directory string) string {
	t.Helper()
	name := path.Base(directory)
	dir, err := Cached(name, []byte(version), func(dir string) error {
		for _, step := range [][]string{
			{"mod", "init", "tests"}, {"get", module + "@" + version}, {"build", "-mod=mod", path.Join(module, directory)},
		} {
			if _, err := runGo(dir, step...); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, name)
}

// runGo runs the go command in dir, and returns its standard output without surrounding white space.
func runGo(dir string, arguments ...string) (output string, err error) {
	cmd := exec.Command("go", arguments...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr // the only sign of progress during a build that takes minutes
	text, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("go %s: %w", strings.Join(arguments, " "), err)
	}
	return strings.TrimSpace(string(text)), err
}

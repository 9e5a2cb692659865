//go:build unix

package main

import (
	"archive/tar"
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// The command promise runs an earlier release's tests against the current code. This
// file writes the combined tree in which they run: a copy of the working tree whose
// tests, samples and test helpers are replaced with those of the release.

// A release's internal packages, which include its test helpers, are copied to internal/release/. There they do not
// collide with the current internal packages.
const (
	internalPrefix        = "internal/"
	releaseInternalPrefix = "internal/release/"
	importPrefix          = `"github.com/qiao-tx/qiao/`
)

// newRelocator returns a replacer that rewrites the paths of internal packages in a
// release's files. shared maps old paths to current paths, for the packages whose
// state or types the tests must share with the current code. All other internal
// packages move to releaseInternalPrefix.
func newRelocator(shared map[string]string) (*strings.Replacer, error) {
	var pairs []string
	for oldPath, newPath := range shared {
		if _, err := os.Stat(newPath); err != nil {
			return nil, fmt.Errorf("give the present path of %s under the key shared: %w", oldPath, err)
		}
		// Import the package under its old name, because it may have been renamed.
		pairs = append(pairs, importPrefix+oldPath+`"`, path.Base(oldPath)+" "+importPrefix+newPath+`"`)
	}
	pairs = append(pairs,
		importPrefix+internalPrefix, importPrefix+releaseInternalPrefix,
		"../"+internalPrefix, "../"+releaseInternalPrefix,
	)
	return strings.NewReplacer(pairs...), nil
}

// forwarderSource is the source of cmd/qiao in a combined tree. That program only runs the binary at currentBinaryPath.
//
//go:embed testdata/qiao.go
var forwarderSource string

// fromRelease reports whether the combined tree takes a file from the release instead of the working tree. That
// includes the docs, because some tests read them.
func fromRelease(name string) bool {
	switch path.Base(name) {
	case "go.mod", "go.sum": // use the current versions, as a user has them after go get
		return false
	case "export_test.go": // it uses unexported names, so it must match the current code
		return false
	}
	return strings.HasSuffix(name, "_test.go") || strings.Contains(name, "/testdata/") ||
		matchPackage(name, "samples/...", "docs/...", releaseInternalPrefix+"...", "client/dubbo/internal/testdubbo/...")
}

// currentBinaryPath returns the path of the qiao binary that is built from the working tree. The binary is kept between
// runs, so that the next run need not link it again.
func currentBinaryPath() (string, error) { return filepath.Abs(".cache/promise/qiao") }

// writeCombinedTree writes the working tree's code and the release's tests and samples to tree.
// It returns the names of the release's files.
func writeCombinedTree(ctx context.Context, commit, tree string, shared map[string]string) (names []string, err error) {
	relocate, err := newRelocator(shared)
	if err != nil {
		return nil, err
	}
	qiao, err := currentBinaryPath()
	program := fmt.Appendf(nil, "%s\nconst presentProgram = %q\n", forwarderSource, qiao)
	if err := errors.Join(err, copyWorkingTree(ctx, tree), writeFile(tree, "cmd/qiao/main.go", program)); err != nil {
		return nil, err
	}
	// Old commits have no .gitattributes, so the user's settings would choose their line endings.
	archive, err := output(command(ctx, ".", "git", "-c", "core.autocrlf=false", "archive", commit))
	if err != nil {
		return nil, fmt.Errorf("read it from the history (a shallow clone needs git fetch --unshallow): %w", err)
	}
	files := tar.NewReader(bytes.NewReader(archive))
	for {
		file, err := files.Next()
		if err == io.EOF {
			return names, nil
		}
		if err != nil {
			return nil, err
		}
		name := file.Name
		if rest, ok := strings.CutPrefix(name, internalPrefix); ok {
			name = releaseInternalPrefix + rest
		}
		if file.Typeflag != tar.TypeReg || !fromRelease(name) {
			continue
		}
		content, err := io.ReadAll(files)
		if path.Ext(name) == ".go" {
			content = []byte(relocate.Replace(string(content)))
		}
		if err := errors.Join(err, writeFile(tree, name, content)); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
}

// copyWorkingTree copies the working tree to tree, including uncommitted changes. It skips cmd/qiao and the files that come
// from the release.
func copyWorkingTree(ctx context.Context, tree string) error {
	names, err := output(command(ctx, ".", "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"))
	if err != nil {
		return err
	}
	for name := range strings.SplitSeq(string(names), "\x00") {
		if name == "" || fromRelease(name) || path.Dir(name) == "cmd/qiao" {
			continue
		}
		content, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // deleted, and not yet committed
		}
		if err := errors.Join(err, writeFile(tree, name, content)); err != nil {
			return err
		}
	}
	return nil
}

// writeFile writes the file name below tree, and creates its directory if necessary.
func writeFile(tree, name string, content []byte) error {
	name = filepath.Join(tree, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, content, 0o755) // executable, because some files are scripts
}

// reword replaces the text of messages in the tests and test data of a package.
func reword(tree string, names []string, dir string, messages map[string]string) error {
	unused := maps.Clone(messages)
	for _, name := range names {
		if path.Dir(name) != dir && !strings.HasPrefix(name, dir+"/testdata/") {
			continue
		}
		content, err := os.ReadFile(filepath.Join(tree, name))
		for _, old := range slices.Sorted(maps.Keys(messages)) {
			if bytes.Contains(content, []byte(old)) {
				content = bytes.ReplaceAll(content, []byte(old), []byte(messages[old]))
				delete(unused, old)
			}
		}
		if err := errors.Join(err, writeFile(tree, name, content)); err != nil {
			return err
		}
	}
	if len(unused) > 0 {
		return fmt.Errorf("no test of %s has the reworded text %q", dir, slices.Sorted(maps.Keys(unused)))
	}
	return nil
}

// applyPatch applies the patch in file to tree. It does nothing if the file does not exist.
func applyPatch(ctx context.Context, tree, file string) error {
	patch, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	cmd := command(ctx, tree, "git", "apply")
	cmd.Env = append(cmd.Env, "GIT_CEILING_DIRECTORIES="+filepath.Dir(tree)) // do not find the clone that contains the tree
	cmd.Stdin = bytes.NewReader(patch)
	_, err = output(cmd)
	return err
}

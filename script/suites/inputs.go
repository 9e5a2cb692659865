//go:build unix

package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// go test caches a package's result until one of the inputs that it tracks changes. It does not track the files that a
// test's child processes read, such as the sources of a program that the test builds. It does track environment
// variables, so this file computes hashes of such inputs, which are passed to the tests in variables.

// treeHash returns a hash of all files in the tree from which a program may be built. It skips build output,
// documentation and hidden top-level directories.
func treeHash() (string, error) {
	digest := sha256.New()
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains([]string{"bin", "dist", "docs"}, path) || path != "." && strings.HasPrefix(path, ".")):
			return filepath.SkipDir
		case !entry.Type().IsRegular(), !strings.Contains(path, "/") && filepath.Ext(path) == ".md":
			return nil
		}
		hash, err := fileHash(path)
		fmt.Fprintf(digest, "%s %s\n", path, hash)
		return err
	})
	return shortHash(digest.Sum(nil)), err
}

// serverHash returns a hash of the qiao program's sources and the Go version. It leaves out the samples, which only the
// program's demo uses.
func serverHash(ctx context.Context) (string, error) {
	// This go list template prints the Go files and embedded files of each package
	// in the main module, one per line.
	const sources = `{{if and .Module .Module.Main}}{{$package := .ImportPath}}{{range .GoFiles}}{{$package}}/{{.}}
{{end}}{{range .EmbedFiles}}{{$package}}/{{.}}
{{end}}{{end}}`
	files, err := goList(ctx, "-deps", "-f", sources, "./cmd/qiao")
	if err != nil {
		return "", err
	}
	digest := sha256.New()
	fmt.Fprintln(digest, runtime.Version())
	for _, file := range append(files, "go.mod", "go.sum") {
		path := shortName(file)
		if strings.HasPrefix(path, "samples/") {
			continue
		}
		hash, err := fileHash(path)
		if err != nil {
			return "", err
		}
		fmt.Fprintln(digest, path, hash)
	}
	return shortHash(digest.Sum(nil)), nil
}

func fileHash(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	content := sha256.New()
	_, err = io.Copy(content, file)
	return shortHash(content.Sum(nil)), err
}

func shortHash(sum []byte) string { return fmt.Sprintf("%.12x", sum) }

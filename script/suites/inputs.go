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

// go test remembers the results of packages of which nothing has changed that it knows of.
// What it cannot know is told to the tests by variables, which it does see.

// treeHash reports whether a file of the tree has changed that a program may be made of.
func treeHash() (string, error) {
	all := sha256.New()
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains([]string{"bin", "dist", "docs"}, path) || path != "." && strings.HasPrefix(path, ".")):
			return filepath.SkipDir
		case !entry.Type().IsRegular(), !strings.Contains(path, "/") && filepath.Ext(path) == ".md":
			return nil
		}
		one, err := fileHash(path)
		fmt.Fprintf(all, "%s %s\n", path, one)
		return err
	})
	return short(all.Sum(nil)), err
}

// serverHash reports whether a source of the program has changed that is not the demo's.
func serverHash(ctx context.Context) (string, error) {
	const sources = `{{if and .Module .Module.Main}}{{$package := .ImportPath}}{{range .GoFiles}}{{$package}}/{{.}}
{{end}}{{range .EmbedFiles}}{{$package}}/{{.}}
{{end}}{{end}}`
	files, err := list(ctx, "-deps", "-f", sources, "./cmd/qiao")
	if err != nil {
		return "", err
	}
	all := sha256.New()
	fmt.Fprintln(all, runtime.Version())
	for _, file := range append(files, "go.mod", "go.sum") {
		path := shortName(file)
		if strings.HasPrefix(path, "samples/") {
			continue
		}
		one, err := fileHash(path)
		if err != nil {
			return "", err
		}
		fmt.Fprintln(all, path, one)
	}
	return short(all.Sum(nil)), nil
}

func fileHash(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	content := sha256.New()
	_, err = io.Copy(content, file)
	return short(content.Sum(nil)), err
}

func short(sum []byte) string { return fmt.Sprintf("%.12x", sum) }

// Package starter generates a starter project for "qiao new": a Go module with a small service that compiles, and a
// test that runs a global transaction.
//
// [Write] validates the options, renders the templates, and creates either the whole module or nothing.
package starter

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"
)

//go:embed templates
var templates embed.FS

// ErrNotEmpty means that the target directory already contains files.
var ErrNotEmpty = errors.New("is there already and not empty")

// ErrInvalid means that a field of Options has an invalid value.
var ErrInvalid = errors.New("invalid")

// Options describes the project to generate.
type Options struct {
	// Name is the service's name. It consists of lower-case letters, digits and hyphens, and starts with a letter.
	Name string
	// RPC is the framework through which services call each other. It must be one of RPCs.
	RPC string
	// Mode is the transaction mode of the service's database. It must be one of Modes.
	Mode string
	// Module is the Go module's path. The default is "example.com/" followed by Name.
	Module string
	// Dir is the target directory, which must be empty or not exist. The default is Name.
	Dir string
	// Version is the version of Qiao's Go module that the project requires.
	Version string
	// Replace optionally names a directory with Qiao's source code, which go.mod then uses in place of Version.
	Replace string
}

// RPCs returns the valid values of Options.RPC.
func RPCs() []string { return []string{"dubbo", "triple", "grpc", "http"} }

// Modes returns the valid values of Options.Mode.
func Modes() []string { return []string{"at", "tcc"} }

// templateNames maps each generated file to its template. It omits the files below bankpb, which only gRPC projects have.
func (o Options) templateNames() map[string]string {
	rpc := o.RPC
	if o.usesDubbo() {
		rpc = "dubbo" // Triple shares Dubbo's template
	}
	return map[string]string{
		"go.mod": "go.mod", ".gitignore": "gitignore", "README.md": "README.md",
		"main.go": "main.go", "service.go": "service.go", "service_test.go": "service_test.go",
		"accounts.go": "accounts_" + o.Mode + ".go", "rpc.go": "rpc_" + rpc + ".go",
	}
}

func (o Options) usesDubbo() bool { return o.RPC == "dubbo" || o.RPC == "triple" }

var (
	namePattern         = regexp.MustCompile(`^[a-z](-?[a-z0-9]+)*$`)
	majorVersionPattern = regexp.MustCompile(`^v[2-9]$|^v[1-9]\d+$`)
	modulePattern       = regexp.MustCompile(`^[A-Za-z0-9][\w.~-]*(/[A-Za-z0-9_][\w.~-]*)*$`)
)

// qiaoModule is Qiao's module path. A generated project requires that module, so it cannot use the path itself.
const qiaoModule = "github.com/qiao-tx/qiao"

// maxNameLength is the maximum length of Options.Name. It is limited because the name becomes part of resource ids.
const maxNameLength = 40

func (o Options) validate() error {
	switch {
	case len(o.Name) > maxNameLength || !namePattern.MatchString(o.Name):
		return fmt.Errorf("%w name %q: want lower-case letters, digits and single hyphens, the first a letter, at most %d of them, such as order-service", ErrInvalid, o.Name, maxNameLength)
	case !slices.Contains(RPCs(), o.RPC):
		return fmt.Errorf("%w rpc %q: want one of %s", ErrInvalid, o.RPC, strings.Join(RPCs(), ", "))
	case !slices.Contains(Modes(), o.Mode):
		return fmt.Errorf("%w mode %q: want one of %s", ErrInvalid, o.Mode, strings.Join(Modes(), ", "))
	case !modulePattern.MatchString(o.Module) || strings.HasSuffix(o.Module, "."):
		return fmt.Errorf("%w module %q: want a Go module's path, such as github.com/acme/%s", ErrInvalid, o.Module, o.Name)
	case o.Module == qiaoModule || strings.HasPrefix(o.Module, qiaoModule+"/"):
		return fmt.Errorf("%w module %q: it is Qiao's own; want your own, such as github.com/acme/%s", ErrInvalid, o.Module, o.Name)
	case o.Version == "":
		return fmt.Errorf("%w version: it is empty", ErrInvalid)
	case strings.ContainsAny(o.Replace, " \t\n\"`'"):
		return fmt.Errorf("%w replace %q: go.mod cannot name a directory with spaces or quotes", ErrInvalid, o.Replace)
	}
	return nil
}

func (o Options) withDefaults() Options {
	if o.Module == "" {
		o.Module = "example.com/" + o.Name
	}
	if o.Dir == "" {
		o.Dir = o.Name
	}
	return o
}

// Write generates a project, and returns its directory and the sorted names of its files. An error wraps ErrInvalid or
// ErrNotEmpty, or comes from the file system. Nothing is written if there is an error. Write does not create go.sum;
// the user must run "go mod tidy".
func Write(o Options) (dir string, files []string, err error) {
	o = o.withDefaults()
	if err := o.validate(); err != nil {
		return "", nil, err
	}
	texts, err := o.render()
	if err != nil {
		return "", nil, err
	}
	if err := checkEmpty(o.Dir); err != nil {
		return "", nil, err
	}
	if err := installFiles(o.Dir, texts); err != nil {
		return "", nil, fmt.Errorf("write %s: %w", o.Dir, err)
	}
	for name := range texts {
		files = append(files, name)
	}
	slices.Sort(files)
	return o.Dir, files, nil
}

// render returns the content of each file, by file name.
func (o Options) render() (map[string][]byte, error) {
	values := map[string]any{
		"Name": o.Name, "Module": o.Module, "Program": executableName(o.Module), "Version": o.Version, "Replace": filepath.ToSlash(o.Replace),
		"TCC": o.Mode == "tcc", "GRPC": o.RPC == "grpc", "Dubbo": o.usesDubbo(), "Triple": o.RPC == "triple",
		"RPCName":  map[string]string{"dubbo": "Dubbo", "triple": "Triple", "grpc": "gRPC", "http": "HTTP"}[o.RPC],
		"ModeName": map[string]string{"at": "AT, which undoes by itself", "tcc": "TCC: try, confirm, cancel"}[o.Mode],
	}
	texts := map[string][]byte{}
	for name, source := range o.templateNames() {
		parsed, err := template.New(source+".tmpl").Option("missingkey=error").ParseFS(templates, "templates/"+source+".tmpl")
		if err != nil {
			return nil, err
		}
		var b bytes.Buffer
		if err := parsed.Execute(&b, values); err != nil {
			return nil, err
		}
		texts[name] = b.Bytes()
	}
	if o.RPC != "grpc" {
		return texts, nil
	}
	entries, err := fs.ReadDir(templates, "templates/bankpb")
	for _, entry := range entries {
		text, readErr := templates.ReadFile("templates/bankpb/" + entry.Name())
		texts[path.Join("bankpb", strings.TrimSuffix(entry.Name(), ".tmpl"))] = text // protoc's output is copied verbatim
		err = errors.Join(err, readErr)
	}
	return texts, err
}

// executableName returns the name that "go build" gives to a module's executable. It is the last element of the path that is
// not a major version, such as "shop" for "example.com/shop/v2".
func executableName(module string) string {
	dir, name := path.Split(module)
	if dir != "" && majorVersionPattern.MatchString(name) {
		return path.Base(dir)
	}
	return name
}

// checkEmpty returns nil if dir is empty or does not exist.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case len(entries) > 0:
		return fmt.Errorf("%s %w: it has %s; choose another directory or empty this one", dir, ErrNotEmpty, entries[0].Name())
	}
	return nil
}

// installFiles writes the files to a temporary directory and then moves them to dir, so that dir gets either all files
// or none. If dir already exists, it is filled and not replaced. It thus keeps its owner, its mode and the links to it,
// and stays valid as a user's working directory.
func installFiles(dir string, texts map[string][]byte) error {
	info, err := os.Stat(dir)
	if err == nil && info.IsDir() {
		return fillExistingDir(dir, texts)
	}
	parent := filepath.Dir(filepath.Clean(dir))
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	return withStagingDir(parent, texts, func(stagingDir string) error {
		if err := os.Chmod(stagingDir, 0o755); err != nil { // MkdirTemp creates it with mode 0700
			return err
		}
		return os.Rename(stagingDir, dir)
	})
}

// fillExistingDir writes the files into an existing empty directory. If it fails, it removes the files that it has already moved
// there.
func fillExistingDir(dir string, texts map[string][]byte) error {
	return withStagingDir(dir, texts, func(stagingDir string) (err error) {
		entries, err := os.ReadDir(stagingDir)
		if err != nil {
			return err
		}
		for i, entry := range entries {
			if err := os.Rename(filepath.Join(stagingDir, entry.Name()), filepath.Join(dir, entry.Name())); err != nil {
				for _, moved := range entries[:i] {
					err = errors.Join(err, os.RemoveAll(filepath.Join(dir, moved.Name())))
				}
				return err
			}
		}
		return nil
	})
}

// withStagingDir writes the files to a new temporary directory in parent, and calls use with that directory. use may move
// the directory or its contents. Anything that remains is deleted afterwards.
func withStagingDir(parent string, texts map[string][]byte, use func(stagingDir string) error) (err error) {
	stagingDir, err := os.MkdirTemp(parent, ".qiao-new-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(stagingDir)) }()
	for name, text := range texts {
		file := filepath.Join(stagingDir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, text, 0o644); err != nil {
			return err
		}
	}
	return use(stagingDir)
}

package migrate

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/scanner"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pmezard/go-difflib/difflib"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// File holds the old and new content of a file that the migration changes or creates.
type File struct {
	// Name is relative to the directory of the Plan, with slashes.
	Name string
	// Old is nil for a new file.
	Old, New []byte
}

// Plan holds all changes that "qiao migrate" would make to a directory tree, so that
// its programs use Qiao's SDK instead of seata-go. Nothing is written to disk until
// Write is called.
type Plan struct {
	Dir   string
	Files []File
	// Left lists the tasks that are left to the user, sorted by file and line.
	Left []Left
	// Next lists the commands, such as "go mod tidy", that the user must run afterwards in the modules' directories.
	Next []Step
	// Clients names the newly generated files that open a Qiao client.
	Clients []string
	// OpensDatabase is true if the tree opens a database with a driver of seata-go.
	OpensDatabase bool
	// Found is true if the tree uses seata-go at all.
	Found bool
}

// Step is a command and where to run it.
type Step struct {
	Dir     string `json:"dir"`
	Command string `json:"command"`
}

// AddSDK returns the commands that make the given modules of Qiao available to a user's module.
type AddSDK func(modules []string) (commands []string)

// GoGet returns the AddSDK for a published version of the SDK.
func GoGet(version string) AddSDK {
	return func(modules []string) []string {
		command := "go get"
		for _, module := range modules {
			command += " " + module + "@" + version
		}
		return []string{command}
	}
}

// New reads the Go modules in and below dir, and plans their migration.
func New(dir string, addSDK AddSDK) (*Plan, error) {
	t, err := readTree(dir)
	if err != nil {
		return nil, err
	}
	p := &Plan{Dir: dir}
	loader := newPackageLoader(t)

	// driversByModule has an entry for each module that changes, with the SQL driver
	// names that the module must register.
	driversByModule := map[*module]map[string]bool{}
	var yamlNames []string
	var contextlessWrites []Left
	// A unit is a package whose files are type-checked together.
	for _, unit := range t.units() {
		for _, r := range rewriteUnit(loader, unit) {
			names, err := p.addFile(r)
			if err != nil {
				return nil, err
			}
			yamlNames = append(yamlNames, names...)
			p.OpensDatabase = p.OpensDatabase || r.opensDatabase
			contextlessWrites = append(contextlessWrites, r.contextlessWrites...)
			if len(r.edits)+len(r.drivers) > 0 && isRewritable(r) {
				if driversByModule[r.module] == nil {
					driversByModule[r.module] = map[string]bool{}
				}
				for name := range r.drivers {
					driversByModule[r.module][name] = true
				}
			}
		}
	}

	p.Found = len(p.Files)+len(p.Left) > 0
	if p.Found {
		left, err := t.settingsTasks(yamlNames)
		if err != nil {
			return nil, err
		}
		p.Left = append(p.Left, left...)
	}
	for _, m := range t.modules {
		names, changes := driversByModule[m]
		hasTasks := slices.ContainsFunc(p.Left, func(l Left) bool { return t.moduleOf(l.File) == m })
		if !changes && !hasTasks {
			continue
		}
		usesDubbo := p.addDubboTasks(t, m)
		if !changes {
			continue
		}
		if err := p.addHolder(m, names); err != nil {
			return nil, err
		}
		p.addCommands(m, usesDubbo, addSDK)
	}

	if p.Found && p.OpensDatabase {
		p.Left = append(p.Left, contextlessWrites...)
	}

	slices.SortFunc(p.Files, func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortStableFunc(p.Left, func(a, b Left) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return p, nil
}

// isRewritable reports whether a file may be rewritten: it must parse without errors, and must not be generated.
func isRewritable(r *rewriter) bool { return r.parseErr == nil && !ast.IsGenerated(r.file) }

// addFile adds a rewritten file and its manual tasks to the plan. It returns the base names of the YAML files that the
// file's string literals mention, because these may be seata-go configuration files.
func (p *Plan) addFile(r *rewriter) (yamlNames []string, err error) {
	affected := len(r.edits) > 0 || len(r.manualTasks) > 0 || slices.ContainsFunc(r.file.Imports, isBlankSeataImport)
	switch {
	case !affected:
		return nil, nil
	case r.parseErr != nil:
		l := Left{File: r.source.name, Line: 1, Do: "unchanged, since it does not parse; correct it and run this again"}
		var errs scanner.ErrorList
		if errors.As(r.parseErr, &errs) && len(errs) > 0 {
			l.Line = errs[0].Pos.Line
			l.What = errs[0].Msg
		}
		p.Left = append(p.Left, l)
		return nil, nil
	case ast.IsGenerated(r.file):
		p.Left = append(p.Left, Left{File: r.source.name, Line: 1, Do: "unchanged, since it is generated: change what generates it"})
		return nil, nil
	}
	text, err := r.finish()
	if err != nil {
		return nil, fmt.Errorf("%s: the change would break this file; leave it out, and report this: %w", filepath.Join(p.Dir, r.source.name), err)
	}
	p.Left = append(p.Left, r.manualTasks...)
	if !bytes.Equal(text, r.text) {
		p.Files = append(p.Files, File{Name: r.source.name, Old: r.encoding.restore(r.text), New: r.encoding.restore(text)})
	}

	// ".y" matches both ".yml" and ".yaml".
	ast.Inspect(r.file, func(n ast.Node) bool {
		if literal, ok := n.(*ast.BasicLit); ok && strings.Contains(literal.Value, ".y") {
			yamlNames = append(yamlNames, path.Base(strings.Trim(literal.Value, "\"`")))
		}
		return true
	})
	return yamlNames, nil
}

// addHolder adds the holder for a changed module. The holder is a generated package that holds the program's Qiao client,
// in place of seata-go's global client. An existing holder is never overwritten.
func (p *Plan) addHolder(m *module, driverNames map[string]bool) error {
	file := File{Name: m.holderFile(), New: generateHolder(driverNames)}
	old, err := bounded.Source.ReadFile(filepath.Join(p.Dir, file.Name))
	switch {
	case errors.Is(err, os.ErrNotExist):
		p.Files = append(p.Files, file)
		p.Clients = append(p.Clients, file.Name)
	case err != nil:
		return err
	case !bytes.Equal(old, file.New) && len(driverNames) > 0:
		p.Left = append(p.Left, Left{File: file.Name, Line: 1, Do: "stays as it is: see that Open registers the drivers that frameworks open databases with (datasource.Register)"})
	}
	return nil
}

// addCommands adds the commands that complete the migration of a changed module.
func (p *Plan) addCommands(m *module, usesDubbo bool, addSDK AddSDK) {
	modules := []string{qiaoModule}
	const ginModule = qiaoModule + "/client/gin"
	importsGin := func(f File) bool { return bytes.Contains(f.New, []byte(`"`+ginModule+`"`)) }
	if slices.ContainsFunc(p.Files, importsGin) {
		modules = append(modules, ginModule)
	}
	if usesDubbo {
		modules = append(modules, dubboAdapter)
	}
	commands := append(addSDK(modules), "go mod tidy")
	if m.vendored {
		commands = append(commands, "go mod vendor")
	}
	for _, command := range append(commands, "go vet ./...") {
		p.Next = append(p.Next, Step{m.dir, command})
	}
}

// Diff returns all changes as a unified diff, which can be applied with "git apply" or "patch -p1" in p.Dir.
func (p *Plan) Diff() (string, error) {
	var all strings.Builder
	for _, f := range p.Files {
		text, err := f.Diff()
		if err != nil {
			return "", err
		}
		all.WriteString(text)
	}
	return all.String(), nil
}

// Diff returns the change of the file as a unified diff.
func (f File) Diff() (string, error) {
	diff := difflib.UnifiedDiff{A: splitLines(f.Old), B: splitLines(f.New), FromFile: "a/" + f.Name, ToFile: "b/" + f.Name, Context: 3}
	if f.Old == nil {
		diff.FromFile = "/dev/null"
	}
	return difflib.GetUnifiedDiffString(diff)
}

// splitLines splits text after each newline. If the last line has no newline, it gets diff's usual marker.
func splitLines(text []byte) []string {
	if len(text) == 0 {
		return nil
	}
	split := strings.SplitAfter(string(text), "\n")
	last := len(split) - 1
	if split[last] == "" {
		return split[:last]
	}
	split[last] += "\n\\ No newline at end of file\n"
	return split
}

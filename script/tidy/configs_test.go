package tidy

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming"
)

// Readers copy the samples of client.Config and qiao.Config, so each sample must open.
func TestSampleConfigsOpen(t *testing.T) {
	samples := sampleConfigs(t, os.DirFS(root))
	require.Greater(t, len(samples), 20, "the search has missed samples")
	for _, fault := range configFaults(t, samples) {
		t.Error(fault)
	}
}

func TestFaultsOfSampleConfigsAreFound(t *testing.T) {
	tree := fstest.MapFS{
		"README.md": {Data: []byte(`client.Config{Addresses: nodes, ApplicationID: name, TM: tm.Config{Guard: g}}
			qiao.Config{Resolver: r, ApplicationID: "a", Without: client.StrictWrites, TLS: &tls.Config{RootCAs: pool}}
			client.Config{Addresses: nodes}
			client.Config{Addresses: nodes, ApplicationID: "a"}`)},
		"docs/a.md": {Data: []byte(`qiao.Config{Addresses: []string{"no-port"}, ApplicationID: "a"}
			qiao.Config{Addresses: nodes, ApplicationID: "a", TMTimeout: -1}
			qiao.Config{Addresses: nodes, ApplicationID: "a", TM: tm.Config{Timeuot: d}}
			qiao.Config{Addresses: nodes, ApplicationID: 7}
			qiao.Config{Addresses: …}`)},
		"a/a.go": {Data: []byte("// Package a:\n//\n//\tclient.Config{\n//\t\tApplicationID: \"a\",\n//\t}\npackage a")},
		"a/a_test.go": {Data: []byte(`package a
			import qiao "` + module + `/client"
			func Example() { _ = qiao.Config{Resolver: r} }
			func TestOther() { _ = qiao.Config{} }`)},
	}
	want := []string{
		"README.md:3: .*ApplicationID is missing",
		"a/a.go:3: .*Addresses or a Resolver", "a/a_test.go:3: .*ApplicationID is missing",
		"docs/a.md:1: .*no-port", "docs/a.md:2: .*must not be negative", "docs/a.md:3: .*no field Timeuot",
		"docs/a.md:4: .*7 is not a string", "docs/a.md:5: .*not valid Go",
	}
	faults := configFaults(t, sampleConfigs(t, tree))
	require.Len(t, faults, len(want))
	for i, fault := range faults {
		require.Regexp(t, want[i], fault)
	}
}

// sampleConfig is a Config literal that the documentation shows.
type sampleConfig struct {
	file         string
	line         int
	isQiaoConfig bool              // true for a qiao.Config
	literal      *ast.CompositeLit // nil if it does not parse
}

var (
	configStart = regexp.MustCompile(`\b(client|qiao)\.Config\{`)
	// mayShowConfig selects the Go files that are worth parsing.
	mayShowConfig = regexp.MustCompile(`func Example|//.*\.Config\{`)
)

// sampleConfigs returns the samples in the README, the manual, comments outside of tests, and Example functions.
func sampleConfigs(t *testing.T, tree fs.FS) (samples []sampleConfig) {
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		isPage := name == "README.md" || path.Dir(name) == "docs" && path.Ext(name) == ".md"
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExemptDir(name):
			return fs.SkipDir
		case !entry.Type().IsRegular(), !isPage && path.Ext(name) != ".go":
			return nil
		}
		data, err := fs.ReadFile(tree, name)
		if text := string(data); isPage {
			samples = append(samples, configsInText(name, 1, text)...)
		} else if strings.Contains(text, ".Config{") && mayShowConfig.MatchString(text) {
			samples = append(samples, configsInGo(t, name, text)...)
		}
		return err
	}))
	return samples
}

func configsInText(file string, firstLine int, text string) (samples []sampleConfig) {
	for _, at := range configStart.FindAllStringIndex(text, -1) {
		rest := text[at[0]:]
		sample := sampleConfig{file: file, line: firstLine + strings.Count(text[:at[0]], "\n"), isQiaoConfig: strings.HasPrefix(rest, "qiao")}
		for end := 0; end < len(rest) && sample.literal == nil; end++ { // the literal ends at the first brace where it parses
			if rest[end] != '}' {
				continue
			}
			if expr, err := parser.ParseExpr(rest[:end+1]); err == nil {
				sample.literal, _ = expr.(*ast.CompositeLit)
			}
		}
		samples = append(samples, sample)
	}
	return samples
}

func configsInGo(t *testing.T, name, text string) (samples []sampleConfig) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	require.NoError(t, err)
	if !strings.HasSuffix(name, "_test.go") {
		for _, comment := range file.Comments {
			samples = append(samples, configsInText(name, fset.Position(comment.Pos()).Line, comment.Text())...)
		}
		return samples
	}

	imported := map[string]string{}
	for _, spec := range file.Imports {
		if spec.Name != nil {
			imported[importPath(spec)] = spec.Name.Name
		} else {
			imported[importPath(spec)] = path.Base(importPath(spec))
		}
	}
	for _, decl := range file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); !ok || !strings.HasPrefix(fn.Name.Name, "Example") {
			continue
		}
		for node := range ast.Preorder(decl) {
			literal, ok := node.(*ast.CompositeLit)
			if !ok {
				continue
			}
			frontDoor := isSelector(literal.Type, imported[module], "Config")
			if frontDoor || isSelector(literal.Type, imported[module+"/client"], "Config") {
				samples = append(samples, sampleConfig{name, fset.Position(literal.Pos()).Line, frontDoor, literal})
			}
		}
	}
	return samples
}

func configFaults(t *testing.T, samples []sampleConfig) (faults []string) {
	// Open validates a Config before it connects, so a listener that never answers is enough.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	for _, sample := range samples {
		if err := sample.open(t.Context(), listener.Addr().String()); err != nil {
			faults = append(faults, fmt.Sprintf("%s:%d: %v", sample.file, sample.line, err))
		}
	}
	return faults
}

// open passes the sample to client.Open or qiao.ConnectWith. The client dials address, never a host that the sample names.
func (s sampleConfig) open(ctx context.Context, address string) error {
	if s.literal == nil {
		return errors.New("the Config is not valid Go")
	}
	resolver, err := naming.NewStatic(address)
	if err != nil {
		return err
	}
	var cfg client.Config
	standIns := standIns{"stand-in", 2, []string{address}, resolver}
	if err := standIns.assign(reflect.ValueOf(&cfg).Elem(), s.literal); err != nil {
		return err
	}
	if len(cfg.Addresses) > 0 {
		// An element that is a variable has become "stand-in". Open checks the others as NewStatic does.
		written := slices.DeleteFunc(cfg.Addresses, func(a string) bool { return a == standIns.text })
		if _, err := naming.NewStatic(append(written, address)...); err != nil {
			return err
		}
		cfg.Addresses = []string{address}
	}
	cfg.DoNotWait, cfg.Logger = true, slog.New(slog.DiscardHandler)

	if s.isQiaoConfig {
		app, err := qiao.ConnectWith(ctx, cfg)
		if err != nil {
			return err
		}
		return app.Close(ctx)
	}
	c, err := client.Open(ctx, cfg)
	if err != nil {
		return err
	}
	return c.Close(ctx)
}

// standIns holds the values that replace a sample's variables and calls. A field of any other type keeps its zero
// value.
type standIns struct {
	text     string
	number   int64
	list     []string
	resolver naming.Resolver
}

// assign sets target to the value of expr.
func (s standIns) assign(target reflect.Value, expr ast.Expr) error {
	if address, ok := expr.(*ast.UnaryExpr); ok && address.Op == token.AND && target.Kind() == reflect.Pointer {
		target.Set(reflect.New(target.Type().Elem()))
		return s.assign(target.Elem(), address.X)
	}
	if literal, ok := expr.(*ast.CompositeLit); ok && (target.Kind() == reflect.Struct || target.Kind() == reflect.Slice) {
		return s.assignElements(target, literal.Elts)
	}
	if known, err := types.Eval(token.NewFileSet(), nil, token.NoPos, types.ExprString(expr)); err == nil {
		if known.IsNil() {
			return nil
		}
		if known.Value != nil {
			return assignConstant(target, known.Value)
		}
	}
	switch {
	case target.Kind() == reflect.String:
		target.SetString(s.text)
	case target.CanInt(), target.CanUint():
		return assignConstant(target, constant.MakeInt64(s.number))
	case target.Type() == reflect.TypeOf(s.list):
		target.Set(reflect.ValueOf(s.list))
	case target.Type() == reflect.TypeFor[naming.Resolver]():
		target.Set(reflect.ValueOf(s.resolver))
	}
	return nil
}

func (s standIns) assignElements(target reflect.Value, elements []ast.Expr) error {
	for _, element := range elements {
		var part reflect.Value
		if pair, ok := element.(*ast.KeyValueExpr); ok && target.Kind() == reflect.Struct {
			name := types.ExprString(pair.Key)
			part = target.FieldByName(name)
			element = pair.Value
			if !part.CanSet() {
				return fmt.Errorf("%s has no field %s", target.Type(), name)
			}
		} else if target.Kind() == reflect.Slice {
			target.Set(reflect.Append(target, reflect.Zero(target.Type().Elem())))
			part = target.Index(target.Len() - 1)
		} else {
			return fmt.Errorf("name the fields of %s", target.Type())
		}
		if err := s.assign(part, element); err != nil {
			return err
		}
	}
	return nil
}

func assignConstant(target reflect.Value, value constant.Value) error {
	v := reflect.ValueOf(constant.Val(value))
	isInteger := target.CanInt() || target.CanUint()
	if v.Kind() != target.Kind() && (!v.CanInt() || !isInteger) {
		return fmt.Errorf("%s is not a %s", value, target.Type())
	}
	target.Set(v.Convert(target.Type()))
	return nil
}

package migrate

import (
	"bytes"
	"cmp"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file is the last stage of "qiao migrate" for one Go file. The earlier stages
// have collected text edits that replace uses of seata-go. This stage adds the
// imports that the edits need, removes the imports that they leave unused, and
// applies all edits.

const qiaoModule = "github.com/qiao-tx/qiao"

// packages lists the packages that replacement code may refer to. An edit writes a key with a dollar sign, as in
// "$tm.Options". The key "holder" is the generated package that holds the program's client.
var packages = map[string]struct {
	path string
	// names are the candidate import names. The first name that is not taken in the file is used.
	names []string
}{
	"tm":         {qiaoModule + "/tm", []string{"tm", "qiaotm"}},
	"tcc":        {qiaoModule + "/rm/tcc", []string{"tcc", "qiaotcc"}},
	"xid":        {qiaoModule + "/protocol/xid", []string{"xid", "qiaoxid"}},
	"datasource": {qiaoModule + "/datasource", []string{"datasource", "qiaosource"}},
	"carry":      {qiaoModule + "/client/carry", []string{"carry", "qiaocarry"}},
	"gin":        {qiaoModule + "/client/gin", []string{"qiaogin"}},
	"grpc":       {qiaoModule + "/client/grpc", []string{"qiaogrpc"}},
	"holder":     {holderPath, []string{holderName}},
	"context":    {"context", []string{"context", "stdcontext"}},
	"fmt":        {"fmt", []string{"fmt", "stdfmt"}},
	"log":        {"log", []string{"log", "stdlog"}},
	"slog":       {"log/slog", []string{"slog", "stdslog"}},
	"os":         {"os", []string{"os", "stdos"}},
}

// packagePlaceholder matches a package placeholder, such as $tm, in the text of an edit.
var packagePlaceholder = regexp.MustCompile(`\$(\w+)`)

// finish resolves the package placeholders, updates the imports, applies all edits, and returns the file's new text. It
// formats the result only if the original was gofmt-formatted.
func (r *rewriter) finish() ([]byte, error) {
	removedImports := r.importsToRemove()
	removesImports := slices.Contains(slices.Collect(maps.Values(removedImports)), true)
	if len(r.edits) == 0 && !removesImports {
		return r.text, nil
	}
	names, added := r.chooseNames(removedImports)
	for i, e := range r.edits {
		r.edits[i].text = packagePlaceholder.ReplaceAllStringFunc(e.text, func(key string) string { return names[key[1:]] })
	}
	r.changeImports(removedImports, added)
	text, err := applyEdits(r.text, r.edits)
	if err != nil {
		return nil, err
	}
	if before, err := format.Source(r.text); err == nil && bytes.Equal(before, r.text) {
		return format.Source(text)
	}
	_, err = parser.ParseFile(token.NewFileSet(), r.source.name, text, parser.SkipObjectResolution)
	return text, err
}

// isReplaced reports whether an edit replaces the whole node.
func (r *rewriter) isReplaced(n ast.Node) bool {
	start := r.tokenFile.Offset(n.Pos())
	end := r.tokenFile.Offset(n.End())
	return slices.ContainsFunc(r.edits, func(e edit) bool { return e.start <= start && end <= e.end })
}

// importsToRemove returns the imports to remove. These are the imports that the edits leave without any use, and blank imports
// of seata-go. If it cannot determine whether a dot import is still needed, it adds a manual task.
func (r *rewriter) importsToRemove() map[*ast.ImportSpec]bool {
	// The three maps count uses of packages, by import path.
	replacedUses := map[string]int{}  // uses that an edit replaces
	qualifiedUses := map[string]int{} // remaining uses with a package qualifier
	dotImportUses := map[string]int{} // remaining uses through a dot import
	hasUnresolvedName := false        // whether an exported name could not be resolved, and so may come from a dot import
	r.eachName(func(id *ast.Ident, target string) {
		object := r.info.Uses[id]
		switch {
		case target != "":
			countUse(r.isReplaced(id), target, replacedUses, qualifiedUses)
		case object == nil:
			if r.info.Defs[id] == nil && id.IsExported() && id.Obj == nil {
				hasUnresolvedName = true
			}
		case object.Pkg() != nil && object.Pkg() != r.pkg && object.Parent() == object.Pkg().Scope():
			// The name is declared at the top level of another package, so it comes from a dot import.
			countUse(r.isReplaced(id), object.Pkg().Path(), replacedUses, dotImportUses)
		}
	})
	removedImports := map[*ast.ImportSpec]bool{}
	for _, spec := range r.file.Imports {
		target, err := strconv.Unquote(spec.Path.Value)
		switch {
		case err != nil:
		case spec.Name != nil && spec.Name.Name == "_":
			removedImports[spec] = isBlankSeataImport(spec)
		case replacedUses[target] == 0: // the edits do not affect this import
		case spec.Name == nil || spec.Name.Name != ".":
			removedImports[spec] = qualifiedUses[target] == 0
		case dotImportUses[target] == 0 && hasUnresolvedName:
			r.addManualTask(spec.Path, target, "remove this import if no name of the file is from it")
		default:
			removedImports[spec] = dotImportUses[target] == 0
		}
	}
	return removedImports
}

// isBlankSeataImport reports whether spec is a blank import of a seata-go package. Such an import only makes seata-go register
// drivers and the like. It can be removed, because the migrated program registers Qiao's drivers under the same names.
func isBlankSeataImport(spec *ast.ImportSpec) bool {
	target, err := strconv.Unquote(spec.Path.Value)
	_, isSeata := seataPackage(target)
	return err == nil && isSeata && spec.Name != nil && spec.Name.Name == "_"
}

// eachName calls f for each identifier in the file, except those after the dot of a selector. If the identifier is a
// package qualifier, target is the package's import path. Otherwise target is "".
func (r *rewriter) eachName(f func(id *ast.Ident, target string)) {
	var visit func(n ast.Node) bool
	visit = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ImportSpec:
			return false
		case *ast.SelectorExpr:
			if target, ok := r.importPathOf(n.X); ok {
				f(n.X.(*ast.Ident), target)
			} else {
				ast.Inspect(n.X, visit)
			}
			return false
		case *ast.Ident:
			if n != r.file.Name {
				f(n, "")
			}
		}
		return true
	}
	ast.Inspect(r.file, visit)
}

// countUse counts one use of the package target. It increments replacedUses if an edit replaces the use, and otherwise
// remainingUses.
func countUse(replaced bool, target string, replacedUses, remainingUses map[string]int) {
	if replaced {
		replacedUses[target]++
		return
	}
	remainingUses[target]++
}

// chooseNames picks an import name for each package placeholder in the edits. It returns the names by placeholder, and
// the import lines that must be added.
func (r *rewriter) chooseNames(removedImports map[*ast.ImportSpec]bool) (names map[string]string, added []string) {
	names = map[string]string{}
	for _, e := range r.edits {
		for _, found := range packagePlaceholder.FindAllStringSubmatch(e.text, -1) {
			names[found[1]] = ""
		}
	}
	taken := r.takenNames(removedImports)
	for _, key := range slices.Sorted(maps.Keys(names)) {
		p := packages[key]
		target := strings.Replace(p.path, "$module", r.module.path, 1)
		if name := r.importedAs(target, removedImports); name != "" {
			names[key] = name
			continue
		}
		name := freeImportName(p.names, taken)
		names[key] = name
		taken[name] = true
		line := strconv.Quote(target)
		if name != path.Base(target) {
			line = name + " " + line
		}
		added = append(added, line)
	}
	return names, added
}

// freeImportName returns the first candidate that is not taken. If all are taken, it appends a number to the first
// candidate, as in "tm2".
func freeImportName(candidates []string, taken map[string]bool) string {
	for _, name := range candidates {
		if !taken[name] {
			return name
		}
	}
	for i := 2; ; i++ {
		if name := fmt.Sprint(candidates[0], i); !taken[name] {
			return name
		}
	}
}

// takenNames returns the identifiers that already have a meaning in the file, and so cannot be used as import names.
func (r *rewriter) takenNames(removedImports map[*ast.ImportSpec]bool) map[string]bool {
	taken := map[string]bool{}
	if r.pkg != nil {
		for _, name := range r.pkg.Scope().Names() {
			taken[name] = true
		}
	}
	for _, spec := range r.file.Imports {
		target, err := strconv.Unquote(spec.Path.Value)
		switch {
		case err != nil || removedImports[spec]:
		case spec.Name != nil:
			taken[spec.Name.Name] = true
		default:
			taken[guessPackageName(target)] = true
		}
	}
	r.eachName(func(id *ast.Ident, target string) {
		if target == "" {
			taken[id.Name] = true
		}
	})
	return taken
}

// importedAs returns the name under which the file imports target. It returns "" if there is no such named import, or
// if the import is being removed.
func (r *rewriter) importedAs(target string, removedImports map[*ast.ImportSpec]bool) string {
	for _, spec := range r.file.Imports {
		if spec.Path.Value != strconv.Quote(target) || removedImports[spec] {
			continue
		}
		if spec.Name == nil {
			return guessPackageName(target)
		}
		if spec.Name.Name != "_" && spec.Name.Name != "." {
			return spec.Name.Name
		}
	}
	return ""
}

// guessPackageName guesses a package's name from its import path. It returns the last element that is not a version, such as
// "pgx" for "github.com/jackc/pgx/v5".
func guessPackageName(target string) string {
	base := path.Base(target)
	if len(base) > 1 && base[0] == 'v' && strings.Trim(base[1:], "0123456789") == "" {
		base = path.Base(path.Dir(target))
	}
	return base
}

// changeImports removes the imports in removedImports and adds the import lines in added. It keeps standard library
// imports and other imports in separate groups.
func (r *rewriter) changeImports(removedImports map[*ast.ImportSpec]bool, added []string) {
	lines := map[bool][]string{} // the key is true for the standard library
	for _, line := range added {
		lines[r.isStandard(line)] = append(lines[r.isStandard(line)], line)
	}
	for _, standard := range []bool{false, true} {
		slices.SortFunc(lines[standard], func(a, b string) int {
			return cmp.Compare(a[strings.IndexByte(a, '"'):], b[strings.IndexByte(b, '"'):])
		})
		if len(lines[standard]) > 0 {
			r.addImports(lines[standard], standard, removedImports)
		}
	}
	for _, declaration := range r.file.Decls {
		d, ok := declaration.(*ast.GenDecl)
		if !ok || d.Tok != token.IMPORT {
			continue
		}
		removedSpecs := slices.DeleteFunc(slices.Clone(d.Specs), func(s ast.Spec) bool { return !removedImports[s.(*ast.ImportSpec)] })
		if len(removedSpecs) == len(d.Specs) {
			r.removeLines(d)
			continue
		}
		for _, spec := range removedSpecs {
			r.removeLines(spec)
		}
	}
}

// isStandard reports whether an import line refers to a standard library package.
func (r *rewriter) isStandard(importLine string) bool {
	target := strings.TrimSuffix(importLine[strings.IndexByte(importLine, '"')+1:], `"`)
	first, _, _ := strings.Cut(target, "/")
	return !strings.Contains(first, ".") && target != r.module.path && !strings.HasPrefix(target, r.module.path+"/")
}

// addImports inserts import lines of one group: the standard library if standard is true, and otherwise all other
// packages. The lines preferably replace an import of the same group that is being removed, and otherwise follow an
// import that stays. A replaced import is deleted from removedImports, so that it is not removed a second time.
func (r *rewriter) addImports(lines []string, standard bool, removedImports map[*ast.ImportSpec]bool) {
	var removedInGroup, removedOutsideGroup, keptInGroup, keptOutsideGroup *ast.ImportSpec
	for _, spec := range r.file.Imports {
		sameGroup := r.isStandard(spec.Path.Value) == standard
		switch {
		case spec.Path.Value == `"C"`: // cgo's import must stay alone, directly below its preamble
		case removedImports[spec] && sameGroup:
			removedInGroup = cmp.Or(removedInGroup, spec)
		case removedImports[spec]:
			removedOutsideGroup = cmp.Or(removedOutsideGroup, spec)
		case sameGroup:
			keptInGroup = spec
		default:
			keptOutsideGroup = cmp.Or(keptOutsideGroup, spec)
		}
	}
	// If no import stays, the lines may also replace a removed import of the other group.
	if removedInGroup == nil && keptInGroup == nil && keptOutsideGroup == nil {
		removedInGroup = removedOutsideGroup
	}
	switch {
	case removedInGroup != nil:
		delete(removedImports, removedInGroup)
		r.replace(removedInGroup, r.importLines(removedInGroup, lines))
	case keptInGroup != nil:
		r.insert(keptInGroup.End(), r.importSeparator(keptInGroup)+r.importLines(keptInGroup, lines))
	case keptOutsideGroup != nil && standard:
		r.insert(keptOutsideGroup.Pos(), r.importLines(keptOutsideGroup, lines)+"\n"+r.importSeparator(keptOutsideGroup))
	case keptOutsideGroup != nil:
		r.insert(keptOutsideGroup.End(), "\n"+r.importSeparator(keptOutsideGroup)+r.importLines(keptOutsideGroup, lines))
	default:
		r.insert(r.file.Name.End(), "\n\nimport (\n\t"+strings.Join(lines, "\n\t")+"\n)")
	}
}

// importBlock returns the parenthesized import declaration that contains spec, or nil if spec is not in parentheses.
func (r *rewriter) importBlock(spec *ast.ImportSpec) *ast.GenDecl {
	for _, declaration := range r.file.Decls {
		if d, ok := declaration.(*ast.GenDecl); ok && d.Lparen.IsValid() && d.Pos() <= spec.Pos() && spec.End() <= d.End() {
			return d
		}
	}
	return nil
}

// importSeparator returns the separator to write between the import beside and a new import.
func (r *rewriter) importSeparator(beside *ast.ImportSpec) string {
	if r.importBlock(beside) != nil {
		return "\n\t"
	}
	return "\nimport "
}

func (r *rewriter) importLines(beside *ast.ImportSpec, lines []string) string {
	return strings.Join(lines, r.importSeparator(beside))
}

// removeLines deletes the lines of an import spec or declaration, including its comments.
func (r *rewriter) removeLines(n ast.Node) {
	start := r.tokenFile.Offset(n.Pos())
	end := r.tokenFile.Offset(n.End())
	if spec, ok := n.(*ast.ImportSpec); ok && spec.Doc != nil {
		start = r.tokenFile.Offset(spec.Doc.Pos())
	}
	lineStart := bytes.LastIndexByte(r.text[:start], '\n') + 1
	lineEnd := len(r.text)
	if i := bytes.IndexByte(r.text[end:], '\n'); i >= 0 {
		lineEnd = end + i + 1
	}
	rest := string(bytes.TrimSpace(r.text[end:lineEnd]))
	codeBefore := len(bytes.TrimSpace(r.text[lineStart:start])) > 0
	codeAfter := rest != "" && !strings.HasPrefix(rest, "//")
	if codeBefore || codeAfter {
		// Other code shares the line, so remove only the node and its semicolon.
		lineStart, lineEnd = start, end
		if strings.HasPrefix(rest, ";") {
			lineEnd += bytes.IndexByte(r.text[end:], ';') + 1
		}
	}
	r.edits = append(r.edits, edit{lineStart, lineEnd, ""})
}

package migrate

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

const (
	dubboGoModule = "dubbo.apache.org/dubbo-go/v3"
	// dubboAdapter is the module of Qiao's adapter for dubbo-go.
	dubboAdapter = qiaoModule + "/client/dubbo"
	// oldestDubboGo is the version that the adapter's go.mod requires.
	oldestDubboGo = "v3.3.2"
)

// These are the instructions for a program that passes transactions over Dubbo.
const (
	callDubboSetup = `import qiaodubbo "` + dubboAdapter + `", and call qiaodubbo.Setup(qiaoclient.Client()) after qiaoclient.Open ` +
		"and before dubbo.Load or dubbo.NewInstance; it adds Qiao's filters to all clients and servers (docs/dubbo.md)"
	replaceDubboFilter = "remove this filter, and do not name Qiao's instead, because a list of filters replaces dubbo-go's default filters; " + callDubboSetup
	replaceDubboConfig = "Qiao's Dubbo adapter needs dubbo-go " + oldestDubboGo + ", which has no such package; import " + dubboGoModule +
		", and call its Load, SetProviderService and SetConsumerService instead, or build the configuration with its NewInstance"
)

// findImport returns the first file of m that imports a package of the given module or package path, and the line of that
// import. The file is nil if there is none.
func (t *tree) findImport(m *module, prefix string) (file *source, line int) {
	for _, s := range t.sources {
		if s.module != m {
			continue
		}
		for _, spec := range s.file.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err == nil && (imported == prefix || strings.HasPrefix(imported, prefix+"/")) {
				return s, t.fset.Position(spec.Pos()).Line
			}
		}
	}
	return nil, 0
}

// addDubboTasks adds the manual tasks of a module that uses dubbo-go, and reports whether the module does. Only imports
// count, because seata-go puts dubbo-go into the go.mod of programs that never use it.
func (p *Plan) addDubboTasks(t *tree, m *module) (usesDubbo bool) {
	file, line := t.findImport(m, dubboGoModule)
	if file == nil {
		return false
	}
	recommendsSetup := func(l Left) bool { return t.moduleOf(l.File) == m && strings.Contains(l.Do, callDubboSetup) }
	if adapterUser, _ := t.findImport(m, dubboAdapter); adapterUser == nil && !slices.ContainsFunc(p.Left, recommendsSetup) {
		p.Left = append(p.Left, Left{file.name, line, "dubbo-go", "to pass transactions over Dubbo, " + callDubboSetup})
	}
	if upgrade, needed := t.dubboUpgradeTask(m); needed {
		p.Left = append(p.Left, upgrade)
	}
	if configUser, line := t.findImport(m, dubboGoModule+"/config"); configUser != nil {
		p.Left = append(p.Left, Left{configUser.name, line, "dubbo-go's package config", replaceDubboConfig})
	}
	return true
}

// dubboUpgradeTask returns the task that explains the upgrade of a dubbo-go that is too old for Qiao's adapter.
func (t *tree) dubboUpgradeTask(m *module) (task Left, needed bool) {
	version, line, replaced := dubboGoVersion(m.goMod)
	if !semver.IsValid(version) || semver.Compare(version, oldestDubboGo) >= 0 {
		return Left{}, false
	}
	do := "Qiao's Dubbo adapter does not compile with this version, so "
	if replaced {
		do += "remove this replacement, and require " + oldestDubboGo
	} else {
		do += "adding the adapter raises it to " + oldestDubboGo
	}
	do += "; that also upgrades dubbo-go's dependencies, so review go.mod and run your tests"
	return Left{path.Join(m.dir, "go.mod"), line, "dubbo-go " + version, do}, true
}

// dubboGoVersion returns the version of dubbo-go that a go.mod selects, the line that selects it, and whether that line is
// a replace directive. The version is empty if it is unknown, as when a directory or a fork replaces dubbo-go.
func dubboGoVersion(goMod []byte) (version string, line int, replaced bool) {
	file, err := modfile.Parse("go.mod", goMod, nil)
	if err != nil {
		return "", 0, false // go mod tidy will report the mistake
	}
	for _, r := range file.Require {
		if r.Mod.Path == dubboGoModule {
			version, line = r.Mod.Version, r.Syntax.Start.Line
		}
	}
	for _, r := range file.Replace {
		// Skip a replace directive that names a version: it does not apply to the raised version.
		if r.Old.Path != dubboGoModule || r.Old.Version != "" {
			continue
		}
		if r.New.Path != dubboGoModule {
			return "", 0, false
		}
		return r.New.Version, r.Syntax.Start.Line, true
	}
	return version, line, false
}

package schedules

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
)

// scenario is a set of programs, with the data and the configuration that they run with.
type scenario struct {
	programs []program
	// setup inserts the first rows. Each of its statements ends with a semicolon.
	setup string
	// keyType is set if the programs use the table of that type instead of product.
	keyType *keyType
	shape   shape
	level   sql.IsolationLevel
	// levelByBeginTx means that the program passes the level to BeginTx. Otherwise the level is the session's default.
	levelByBeginTx bool
	settings       settings
	// strict means that the scenario admits no anomaly at all.
	strict bool
	// hasPlainRead means that one of a pair's statements is a plain query, so the read mode matters.
	hasPlainRead bool
	// noLostUpdate means that the outcome must match a serial order, even though plain transactions could lose an
	// update.
	noLostUpdate bool
	// insertsLater means that a writer's second branch inserts a row that the other transaction's query should find.
	insertsLater bool
	// witnessOf is the anomaly that the scenario must show, or nil.
	witnessOf *anomaly
	// mirrored means that another scenario has the programs in the opposite order, so here the first program can always
	// take the first step.
	mirrored bool
	isOracle bool
}

const (
	noRow      = ""
	oneRow     = "INSERT INTO product VALUES (:id, :code, 7, 1);"
	twoRows    = oneRow + "INSERT INTO product VALUES (:otherid, NULL, 8, 1);"
	twoInStock = "INSERT INTO product VALUES (:id, :code, 7, 2);"
)

func (sc *scenario) programNames() string {
	var names []string
	for _, p := range sc.programs {
		names = append(names, p.name)
	}
	return strings.Join(names, " + ")
}

func (sc *scenario) String() string {
	parts := []string{sc.programNames(), string(sc.shape), sc.level.String()}
	for _, option := range []struct {
		set  bool
		name string
	}{
		{sc.levelByBeginTx, "by BeginTx"}, {sc.setup == noRow, "no row"}, {sc.settings.reads != committedReads, string(sc.settings.reads)},
		{sc.settings.counters, "counters"}, {sc.settings.native, "batches"}, {sc.settings.sharedStore, "shared store"},
	} {
		if option.set {
			parts = append(parts, option.name)
		}
	}
	return strings.Join(parts, ", ")
}

// levelChoice is one of a server's two levels, and how a transaction gets it.
type levelChoice struct {
	index     int
	byBeginTx bool
}

var (
	defaultLevel = levelChoice{0, false}
	otherDefault = levelChoice{1, false}
	levelChoices = []levelChoice{defaultLevel, otherDefault, {1, true}}
)

// at returns the scenario in a shape and at a level.
func (sc scenario) at(s *server, shape shape, level levelChoice) *scenario {
	sc.shape = shape
	sc.level = s.levels[level.index]
	sc.levelByBeginTx = level.byBeginTx && shape != autocommit
	sc.settings.otherDefault = level.index == 1 && !sc.levelByBeginTx
	return &sc
}

// pair returns a scenario in which two statements contend for one row. The row exists initially, unless the first
// statement would then fail or skip it. An upsert must be tested with and without the row, and variant chooses between
// the two.
func pair(one, other kind, by *addressing, variant int) scenario {
	sc := scenario{programs: []program{one.program(by), other.program(by)}, setup: oneRow, mirrored: true}
	if one.inserts() && (!one.upserts() || variant%2 == 0) {
		sc.setup = noRow
	}
	sc.hasPlainRead = one.isPlainRead() || other.isPlainRead()
	sc.settings.scripts = one.isScript() || other.isScript()
	return sc
}

// generated returns the scenarios of two statements, without duplicates.
func generated(s *server) (all []*scenario) {
	seen := map[string]bool{}
	add := func(sc *scenario) {
		if name := fmt.Sprint(sc, sc.settings); !seen[name] {
			seen[name] = true
			all = append(all, sc)
		}
	}
	kinds := kindsOf(s)
	// Each pair of statement kinds runs with all three addressings. The shapes and the levels rotate, so that each pair
	// also gets all three shapes.
	for i, one := range kinds {
		for j, other := range kinds {
			for k, by := range addressings {
				for _, sc := range inEachReadMode(pair(one, other, by, i+j+k)) {
					add(sc.at(s, shapes[(i+j+k)%3], levelChoices[(i+2*j+2*k)%3]))
				}
			}
		}
	}
	// Only the holder's effect on the row matters. So only these three holders run against each kind in every
	// combination.
	for _, holder := range []string{"insert", "update", "delete"} {
		for _, other := range kinds {
			for _, by := range []*addressing{byKey, byUnique} {
				for _, variant := range inEachReadMode(pair(s.kind(holder), other, by, 0)) {
					for _, sc := range inEachShape(s, variant) {
						add(sc)
					}
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(sc *scenario) bool { // a checked query sees the pending debits of a counter
		return sc.settings.counters && sc.hasPlainRead && sc.settings.reads == committedReads
	})
}

// inEachReadMode returns a variant of a pair for each way to protect its plain query. A pair without a plain query has
// one variant.
func inEachReadMode(sc scenario) (all []scenario) {
	if !sc.hasPlainRead {
		return []scenario{sc}
	}
	for _, reads := range protectedReads {
		sc.settings.reads = reads
		all = append(all, sc)
	}
	return all
}

// inEachShape returns variants of a scenario for each shape: at both isolation levels, with counters, in batches of the
// native pool, and with a coordinator on a shared store.
func inEachShape(s *server, sc scenario) (all []*scenario) {
	counted := sc
	batched := sc
	shared := sc
	shared.settings.sharedStore = true
	counted.settings.counters = true
	batched.settings.native = true
	for i, shape := range shapes {
		all = append(all, sc.at(s, shape, defaultLevel), sc.at(s, shape, levelChoices[1+i%2]))
		all = append(all, shared.at(s, shape, levelChoices[len(sc.programNames())%2]))
		if strings.HasPrefix(sc.programs[0].name, "update") {
			all = append(all, counted.at(s, shape, defaultLevel))
		}
		if s == postgreSQL && !sc.settings.scripts {
			all = append(all, batched.at(s, shape, defaultLevel))
		}
	}
	return all
}

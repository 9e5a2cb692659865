package schedules

import "slices"

const load = "SELECT n FROM product WHERE id = :id"

// loadAndSave returns a program that reads a value, calls between, and saves the value plus 10.
func loadAndSave(name, query string, between func(*session)) program {
	return program{name, func(s *session) {
		if loaded := s.step(query); loaded.rows > 0 {
			between(s)
			s.step("UPDATE product SET n = " + loaded.first + " + 10 WHERE id = :id")
		}
	}}
}

var (
	saveAtOnce = loadAndSave("load and save", load, func(*session) {})
	saveLater  = loadAndSave("load, and save in another local transaction", "SELECT n FROM product WHERE code = :code", (*session).commitLocal)
	// The second query must not make the stale result of the first query pass the check.
	saveFirstLoad = loadAndSave("load twice, and save the first", load, func(s *session) { s.step(load) })
)

// saving returns a scenario in which no update may be lost.
func saving(reads readMode, one, other program) scenario {
	return scenario{programs: []program{one, other}, setup: twoInStock, mirrored: true, noLostUpdate: true, settings: settings{reads: reads}}
}

// saves returns the scenarios in which a program loads a row and saves it, while another program changes that row.
func saves(s *server) (all []*scenario) {
	update := s.kind("update").program(byKey)
	for _, programs := range [][2]program{
		{saveAtOnce, saveAtOnce}, {saveLater, saveAtOnce}, {saveAtOnce, update}, {update, saveAtOnce}, {update, saveLater}, {saveFirstLoad, update},
	} {
		for _, reads := range protectedReads {
			all = append(all, inEachShape(s, saving(reads, programs[0], programs[1]))...)
		}
	}
	return all
}

// refusesWithoutNeed reports whether an overwrite was refused although no other transaction has committed. Counters are
// exempt, because a counter's value also changes when a debit is rolled back.
func refusesWithoutNeed(sc *scenario, r run) bool {
	return !sc.settings.counters && slices.ContainsFunc(r.results, func(r result) bool { return r.staleWrite }) &&
		!slices.ContainsFunc(r.results, func(r result) bool { return r.committed })
}

package schedules

import "slices"

// A read is fractured if it shows one change of a committed transaction without another. That takes a writer with two
// branches and a query of two rows, so the generated pairs of statements cannot show it.

// inTwoBranches returns a program that runs two statements in separate local transactions.
func inTwoBranches(name, first, second string) program {
	return program{name, func(s *session) {
		s.step(first)
		s.commitLocal()
		s.step(second)
	}}
}

// audit returns a program that stores the result of a query, which so becomes a part of the outcome.
func audit(name, query string) program {
	return program{name, func(s *session) {
		if got := s.step(query); got.rows > 0 {
			s.then("UPDATE ledger SET n = " + got.first + " WHERE id = :who")
		}
	}}
}

// fracturedReads returns a scenario for each way in which the second branch can affect the query.
func fracturedReads(reads readMode) (all []scenario) {
	const debit = "UPDATE product SET n = n - 1 WHERE id = :id"
	sum := audit("sum of two rows", "SELECT sum(n) FROM product WHERE id IN (:id, :otherid)")
	for _, sc := range []scenario{
		{setup: twoRows, programs: []program{inTwoBranches("transfer", debit, "UPDATE product SET n = n + 1 WHERE id = :otherid"), sum}},
		{setup: oneRow, insertsLater: true, programs: []program{
			inTwoBranches("transfer to a new row", debit, "INSERT INTO product VALUES (:otherid, NULL, 7, 1)"),
			audit("sum of a shelf", "SELECT sum(n) FROM product WHERE shelf = 7"),
		}},
		{setup: oneRow, insertsLater: true, programs: []program{
			inTwoBranches("transfer to another table", debit, "INSERT INTO cart VALUES (:id, 1)"),
			audit("outer join", "SELECT product.n + COALESCE(cart.n, 0) FROM product LEFT JOIN cart ON cart.id = product.id WHERE product.id = :id"),
		}},
	} {
		sc.mirrored = true
		sc.strict = true
		sc.settings = settings{reads: reads}
		all = append(all, sc)
	}
	return all
}

// fractures returns the scenarios of fracturedReads in each shape.
func fractures(s *server) (all []*scenario) {
	for _, sc := range slices.Concat(fracturedReads(lockReads), fracturedReads(committedReads)) {
		all = append(all, inEachShape(s, sc)...)
	}
	for _, sc := range fracturedReads(committedReads) { // The fallback locks the rows of a counter after the query has run.
		sc.settings.sharedStore, sc.settings.counters = true, true
		all = append(all, sc.at(s, autocommit, defaultLevel), sc.at(s, first, defaultLevel), sc.at(s, first, otherDefault))
	}
	return all
}

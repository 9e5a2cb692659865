package qiao.contract;

/** The only remote method of a service, over every transport. */
public interface Runner {
    /** The id of a request that exceeds the service's rate limit. */
    String OVER_LIMIT = "over-limit";

    /** Runs the handler that the test has registered under an id. */
    String run(String id);
}

"""The job's program. It executes what an Executor sends."""
import agentjobs

if __name__ == "__main__":
    agentjobs.serve(pickles=True)

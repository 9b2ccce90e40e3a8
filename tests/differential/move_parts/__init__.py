"""The parts of the programs `moves` and `tool_memory`."""

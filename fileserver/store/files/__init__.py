"""The files of a store with their indexes and views (`file_table`), and their earlier versions (`history`)."""

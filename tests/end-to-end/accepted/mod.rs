//! What the command line and the mesh folder accept has an effect, or is reported.

mod check;
mod misplaced_files;
mod options;
mod remote_options;
mod upgrade_list;
